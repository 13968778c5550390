"""Version 0.14 stored a class that now needs annotations. With them, the state opens with the same fields."""

import pytest

from tests.helpers.cluster import MEMBERS, Cluster

pytestmark = [
    pytest.mark.compatibility,
    pytest.mark.slow,
    pytest.mark.server,
    pytest.mark.processes,
    pytest.mark.needs("previous release"),
]

OPTIONS = ("--machines", "shop=shop:Shop")
# The name, the former annotation, the annotation that the refusal names, and the value.
ATTRIBUTES = [
    ("SALT", "str", "Annotated[str, 'stored']", "uuid4().hex"),
    ("LIMIT", "int", "ClassVar[int]", "3"),
    ("fee", "Final[int]", "ClassVar[int]", "5"),
    ("HOME", "Path", "ClassVar[Path]", "Path('home')"),
    ("RATES", "", "ClassVar", "{'a': 1}"),
    ("ROWS", "dict[int, Row]", "Annotated[dict[int, Row], 'stored']", "{}"),
    ("LAST", "deque[Row]", "Annotated[deque[Row], 'stored']", "deque(maxlen=2)"),
    ("rows", "Final[dict[int, Row]]", "Final[Annotated[dict[int, Row], 'stored']]", "{}"),
    ("sizes", "Final", "Final[Annotated[Any, 'stored']]", "[]"),
]
SOURCE = """
from collections import deque
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, Any, ClassVar, Final
from uuid import uuid4

@dataclass
class Row:
    size: int
    def __post_init__(self):
        self._twice = 2 * self.size

class Shop:
{body}

    def add(self, size: int) -> None:
        self.ROWS[size] = Row(size)
        self.rows[size] = Row(size)
        self.LAST.append(Row(size))
        self.sizes.append(size)

    def show(self) -> tuple[str, list[int]]:
        twice = [row._twice for row in self.ROWS.values()]
        assert twice == [row._twice for row in self.rows.values()] == [2 * size for size in self.sizes]
        assert [row.size for row in self.LAST] == self.sizes[-2:]
        return repr([self.SALT, self.LIMIT, self.fee, self.HOME, self.RATES]), self.sizes
"""


class Shop:
    def add(self, size: int) -> None: ...

    def show(self) -> tuple[str, list[int]]: ...


def write_class(directory, *, is_annotated):
    lines = []
    for name, former, named, value in ATTRIBUTES:
        annotation = named if is_annotated else former
        lines.append(f"    {name}: {annotation} = {value}" if annotation else f"    {name} = {value}")
    (directory / "shop.py").write_text(SOURCE.format(body="\n".join(lines)))


def files_of(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


def test_a_refusal_changes_no_file_and_the_annotated_class_has_the_state(
    redis_server, tmp_path, release_14, monkeypatch
):
    monkeypatch.chdir(tmp_path)
    write_class(tmp_path, is_annotated=False)
    with Cluster(redis_server, tmp_path, forks=False) as cluster, cluster.client() as client:
        cluster.start(options=OPTIONS, release=release_14)
        with release_14.client(cluster) as old:
            old(f"import sys; sys.path.append({str(tmp_path)!r}); from shop import Shop")
            constants, sizes = old("shop = client.machine('shop').proxy(Shop, timeout=60); shop.add(0); shop.show()")
        shop = client.machine("shop").proxy(Shop, timeout=60)

        def use_on(leader):
            cluster.await_settled()
            client.transfer_lead(leader)
            assert cluster.leader(client) == leader
            sizes.append(len(sizes))
            shop.add(sizes[-1])
            assert shop.show() == (constants, sizes)

        cluster.kill(*MEMBERS)
        before = files_of(cluster.data_directory("n1"))
        cluster.start("n1", options=OPTIONS)
        assert cluster.exit_code("n1") == 2
        assert all(f"Shop.{name}" in cluster.log("n1").read_text() for name, *_ in ATTRIBUTES)
        assert files_of(cluster.data_directory("n1")) == before

        write_class(tmp_path, is_annotated=True)
        cluster.start(options=OPTIONS)
        for leader in ("n1", "n2"):
            use_on(leader)
        cluster.kill(*MEMBERS)
        cluster.start(options=OPTIONS)
        use_on("n3")
        assert cluster.ended() == {}
