"""A call that changes only an attribute of a class is rejected, because the change would exist in only one process."""

import pytest

from tests.classes.deploys import Deploy

TYPES = """
    Mode = Enum("Mode", "OPEN CLOSED")
    @dataclass
    class Row:
        size: int = 0
        last = 0
        tags = []
        ids = itertools.count()
        seen: ClassVar[list] = []
        def tag(self): self.tags.append(1)
    class Numbered(Row):
        def __init__(self): Row.last += 1
    class Unresolved(Row):
        other: "Missing"
    """
BODY = """
    total: int = 0
    log: list[int] = [0]
    rows: defaultdict[int, Row] = defaultdict(Row)
    SEATS = [[0] for _ in range(200)]
    MODE = Mode.OPEN
    _WORD = None
    _RATES: ClassVar[dict] = dict()
    @classmethod
    def _count(cls): cls.total += 1
    def run(self) -> None: {}
    """


@pytest.mark.parametrize(
    ("step", "attribute"),
    [
        ("Shop.total += 1", "Shop.total"),
        ("self.__class__.total = 1", "Shop.total"),
        ("type(self).total += 1", "Shop.total"),
        ("self._count()", "Shop.total"),
        ("Shop.log.append(1)", "Shop.log"),
        ("Shop.MODE = Mode.CLOSED", "Shop.MODE"),
        ("Shop._WORD = 'a'", "Shop._WORD"),
        ("self.SEATS[0][0] += 1", "Shop.SEATS"),
        ("del self.SEATS[0]", "Shop.SEATS"),
        ("seats = self.SEATS; row = seats[0]; row.clear()", "Shop.SEATS"),
        ("Row.size += 1", "Row.size"),
        ("Numbered()", "Row.last"),
        ("Row().tag()", "Row.tags"),
    ],
)
def test_the_change_is_rejected_and_undone(step, attribute):
    host = Deploy(BODY.format(step), TYPES)
    before = host.show(attribute)
    assert attribute.partition(".")[2] in host.call("run").reason
    assert host.show(attribute) == before


def test_an_iterator_in_a_row_class_cannot_be_advanced():
    assert "Row.ids" in Deploy(BODY.format("next(Row.ids)"), TYPES).call("run").reason


@pytest.mark.parametrize(
    "step",
    [
        "self._RATES.setdefault(1, 2)",
        "Row.seen.append(1)",
        "Shop._WORD = re.compile('a')",
        "self.rows[1].last += 1",
        "self.total = Shop.total + 1",
        "type(self).__annotations__",
    ],
)
def test_caches_and_changes_to_instances_are_accepted(step):
    assert Deploy(BODY.format(step), TYPES).call("run") is None


def test_an_ordinary_call_compares_no_class_attribute():
    host = Deploy(BODY.format("row = self.SEATS[0]; self.log.append(row[0]); self.rows[1].size += Row.last"), TYPES)
    assert host.machine.blueprint.body.before("run") == []
