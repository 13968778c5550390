"""A `Final` or upper-case field takes its value from the code if it is a literal. Any other value is stored."""

import sys
from pathlib import Path
from tempfile import mkdtemp

import pytest

from redpaxos.errors import ConfigurationError
from tests.classes.deploys import Deploy

FRACTION_AND_PATH = "from fractions import Fraction\nfrom pathlib import Path"
TYPES = """
    import datetime, os, random, time
    from decimal import Decimal
    Mode = Enum("Mode", "A1 A2")
    BASE = 1
    DRAWN = random.random()
    CHOSEN = 0.0
    if DRAWN: CHOSEN = DRAWN
    import math, string
    from math import pi as PI
    class Config:
        SIZE = 1
        SALT = uuid4().hex
    @dataclass(frozen=True)
    class Limits:
        low: int
        high: int = field(default=1)
        def width(self): return self.high - self.low
    class Pair(NamedTuple):
        low: int = 1
    class Salted(Struct, frozen=True):
        salt: float = DRAWN
    @dataclass(frozen=True)
    class Dated:
        day: date = field(default_factory=date.today)
    """


@pytest.mark.parametrize(
    "field",
    [
        "value: Final[str] = uuid4().hex",
        "value: Final[UUID] = uuid4()",
        "value: Final[int] = time.time_ns()",
        "value: Final[float] = DRAWN",
        "value: Final[float] = CHOSEN",
        "value: Final[Decimal] = Decimal(str(DRAWN))",
        "value: Final[float] = DRAWN.real",
        "value: Final[str] = Config.SALT",
        "value: Final[Salted] = Salted()",
        "value: Final[str] = f'{DRAWN}'.upper()",
        "value: Final[str] = ''.join(random.choice(string.ascii_letters) for _ in range(20))",
        "value: Final[datetime.datetime] = datetime.datetime.now()",
        "VALUE: str = uuid4().hex",
        "VALUE: list[float] = [1 + random.random()]",
        "VALUE: float = 0.0\nlocals().update(VALUE=DRAWN)",
    ],
)
def test_a_computed_value_survives_a_restart(field):
    name = "self." + field.partition(":")[0]
    first = Deploy(field, TYPES).do("pass")
    shown = first.show(name)
    assert Deploy(field, TYPES, first).show(name) == shown


def test_a_final_value_that_an_earlier_release_has_stored_is_used():
    host = Deploy("salt: Final[str] = uuid4().hex").store_plain("salt", "stored")
    assert host.show("self.salt") == "'stored'"


def test_a_final_value_in_a_row_is_stored():
    types = "@dataclass\nclass Row:\n    salt: Final[str] = uuid4().hex"
    first = Deploy("rows: list[Row] = []", types).do("self.rows.append(Row())")
    shown = first.show("self.rows")
    assert Deploy("rows: list[Row] = []", types, first).show("self.rows") == shown


@pytest.mark.parametrize(
    "literal",
    [
        *("-1", "1 * 60", "{'a': (1,)}", "Decimal('1')", "datetime.timedelta(days=1)", "Mode.A1", "BASE", "OTHER + 0"),
        *("frozenset({1})", "int(1e6)", "f'v{BASE}'", "'a 1'.split()", "max(BASE, 0) if BASE > 0 else 0"),
        *("tuple(n.real * 1 for n in range(3))", "PI * math.sqrt(1)", "string.digits[1]", "bytes.fromhex('01')"),
        *("datetime.datetime(2001, 1, 1, tzinfo=datetime.UTC)", "datetime.timedelta(days=1).total_seconds()"),
        *("Config.SIZE", "Limits(0)", "Pair()", "Mode.A1.value", "Mode(1)", "logging.INFO * 1"),
    ],
)
def test_a_literal_follows_the_code(literal):
    body = f"OTHER = 1; value: Final = {literal}"
    first = Deploy(body, TYPES).do("pass")
    shown = first.show("self.value")
    second = Deploy(body.replace("1", "2"), TYPES.replace("= 1", "= 2").replace("=1", "=2"), first)
    assert second.show("self.value") != shown


@pytest.mark.parametrize(
    "value",
    ["date.today()", "Dated()", "os.environ.get('LIMIT', '1')", "os.getpid()", "os.getpid() * 0", "OTHER.pop()"],
)
def test_a_value_that_only_seems_constant_is_stored(value):
    host = Deploy(f"OTHER = [1, 2]; FIRST = OTHER.pop(); value: Final = {value}", TYPES)
    assert host.machine.blueprint.constants.presumed == set()


@pytest.mark.parametrize(
    ("imports", "value"),
    [("import limits as module", "module.{}"), ("from limits import {} as VALUE", "VALUE")],
)
@pytest.mark.parametrize("name", ["TITLE", "SALT"])
def test_a_constant_may_come_from_another_module(imports, value, name, tmp_path, monkeypatch):
    (tmp_path / "limits.py").write_text("from uuid import uuid4\nTITLE = 'shop'\nSALT = uuid4().hex\n")
    monkeypatch.syspath_prepend(tmp_path)
    try:
        host = Deploy(f"VALUE: str = {value.format(name)}", imports.format(name))
    finally:
        sys.modules.pop("limits", None)
    assert bool(host.machine.blueprint.constants.presumed) == (name == "TITLE")


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that replaces the application's modules with these sources, as a deploy does."""
    monkeypatch.setattr(sys, "dont_write_bytecode", True)
    names = set()

    def forget():
        for name in names:
            sys.modules.pop(name, None)

    def install(sources):
        forget()
        folder = Path(mkdtemp(dir=tmp_path))
        for path, source in sources.items():
            (folder / path).parent.mkdir(exist_ok=True)
            (folder / f"{path}.py").write_text(source)
            names.add(path.removesuffix("/__init__").replace("/", "."))
        monkeypatch.syspath_prepend(folder)

    yield install
    forget()


HEADER = "import contextlib, os, platform, random, sys\n"
# Each assigns `LIMIT` from the expression in place of `@`.
ASSIGNMENTS = [
    "LOW, LIMIT = 1, @",
    "[LOW, (LIMIT, SALT)] = 1, (@, random.random())",
    "LOW, *REST, LIMIT = 1, 2, 3, @",
    "PAIR = (1, @)\nLOW, LIMIT = PAIR",
    "OTHER = LIMIT = @",
    "LIMIT: int\nLIMIT = @",
    "LIMIT = random.random()\nLIMIT = @",
    "LIMIT = @\nLIMIT *= 2",
    "LIMIT = @\nLIMIT = LIMIT * 2",
    "BASE = @\nLIMIT = BASE\nBASE = random.random()\ndel BASE",
    "DOUBLE = (LIMIT := @) * 2",
    "TABLE = {'a': [0], 'b': 0}\nTABLE['a'][0] = @\ndel TABLE['b']\nLIMIT = TABLE['a'][0]",
    "TABLE = []\nTABLE.append(@)\nLIMIT = TABLE[0]",
    "LIMIT = 0\nfor step in (1, 2):\n    part = step * @\n    LIMIT += part",
    "DEBUG = False\nif DEBUG:\n    LIMIT = 1\nelif not DEBUG:\n    LIMIT = @\nelse:\n    LIMIT = 2",
    "LIMIT = 1\nif sys.version_info >= (3, 11):\n    LIMIT = @",
    "LIMIT = @\nif __name__ == '__main__':\n    LIMIT = 1",
    "if os.environ.get('NO_SUCH_STAGE') == 'test':\n    LIMIT = 1\nelse:\n    LIMIT = @",
    "STAGE = os.getenv('NO_SUCH_STAGE', '').lower()\nLIMIT = 1 if STAGE or not platform.system() else @",
    "match os.getenv('NO_SUCH_STAGE'):\n    case 'test': LIMIT = 1\n    case _: LIMIT = @",
    "LIMIT = @\nmatch sys.platform:\n    case 'none' if sys.argv: LIMIT = 1",
    "if sys.argv:\n    PARTS = 1\nelse:\n    PARTS = 0\nLIMIT = @ / PARTS",
    "try:\n    from no_such_module import LIMIT\nexcept ImportError:\n    LIMIT = @",
    "try:\n    from .no_such_module import LIMIT\nexcept ImportError:\n    LIMIT = @",
    "try:\n    from os import LIMIT\nexcept ImportError:\n    LIMIT = @\nfinally:\n    pass",
    "LIMIT = @\nwith contextlib.suppress(ImportError):\n    from no_such_module import *",
    "LIMIT = @\nif random.random() < 2:\n    from string import *",
    "class Base:\n    SIZE = @\nclass Live(Base): pass\nConfig = Live\nLIMIT = Config.SIZE",
    "SIZE = @\nclass Outer:\n    SIZE = 0\n    class Inner:\n        VALUE = SIZE\nLIMIT = Outer.Inner.VALUE",
    "SIZE = @\ndef make():\n    class Local:\n        VALUE = SIZE\n    return Local\nA = make()\nLIMIT = A.VALUE",
    "".join(f"A{n} = 1\nif sys.argv: A{n} = 2\n" for n in range(9)) + "LIMIT = @ + A0+A1+A2+A3+A4+A5+A6+A7+A8",
]
# Each gives the module of the class a `LIMIT` from the module `base`.
IMPORTS = [
    ("from settings import LIMIT", {"settings": "from base import *"}),
    ("from settings import *", {"settings": "LIMIT = 0\nfrom base import *\nfrom string import *"}),
    ("from settings import *", {"settings": "from base import *\nLIMIT += 1\n__all__ = ['LIMIT']"}),
    ("from base import *\nfrom settings import *", {"settings": "LIMIT = 0\n__all__ = []"}),
    (
        "from settings import LIMIT",
        {"settings": "from base import *\nfrom loop import *", "loop": "from settings import *"},
    ),
    ("try:\n    from base import LIMIT\nexcept ImportError:\n    LIMIT = 0", {}),
    ("import sys\nif sys.argv:\n    from base import *\nelse:\n    from other import *", {"other": "LIMIT = 0"}),
    ("import conf.live\nLIMIT = conf.live.LIMIT", {"conf/__init__": "", "conf/live": "from base import LIMIT"}),
    ("from conf import LIMIT", {"conf/__init__": "from .live import *", "conf/live": "from base import *"}),
    (
        "from settings import LIMIT",
        {"settings": "from base import *\nfrom loop import *", "loop": "from settings import LIMIT\nLIMIT *= 2"},
    ),
    ("import base as settings\nLIMIT = settings.LIMIT\nsettings = None", {}),
]


def limits_of_two_deploys(install, imports, sources, values):
    host = None
    shown = []
    for value in values:
        install({name: source.replace("@", value) for name, source in sources.items()})
        host = Deploy("LIMIT: Final = LIMIT", imports, host).do("pass")
        shown.append((host.show("self.LIMIT"), repr(host.kind.LIMIT)))
    return shown


@pytest.mark.parametrize(
    ("imports", "sources"),
    [
        *(("from base import LIMIT", {"base": HEADER + assignment}) for assignment in ASSIGNMENTS),
        *((imports, {"base": HEADER + "LIMIT = @", **sources}) for imports, sources in IMPORTS),
    ],
)
def test_each_form_of_assignment_and_import_passes_on_a_literal_and_a_computed_value(imports, sources, install):
    (first, _), (second, in_code) = limits_of_two_deploys(install, imports, sources, ["1000", "100"])
    assert first != second == in_code
    computed = ["random.randint(1000, 1000)", "random.randint(100, 100)"]
    (first, _), (second, in_code) = limits_of_two_deploys(install, imports, sources, computed)
    assert first == second != in_code


@pytest.mark.parametrize(
    "source",
    [
        "LIMIT = 1\nif 'NO_SUCH_LIMIT' in os.environ:\n    LIMIT = int(os.environ['NO_SUCH_LIMIT'])",
        "LIMIT = int(os.environ['NO_SUCH_LIMIT']) if 'NO_SUCH_LIMIT' in os.environ else 1",
        "try:\n    LIMIT = os.environ['NO_SUCH_LIMIT']\nexcept KeyError:\n    LIMIT = 1",
        "LIMIT = 1 if random.random() < 2 else 2",
        "if random.random() < 2:\n    LIMIT = 1\nelse:\n    LIMIT = 2",
        "LIMIT = 1\nwhile random.random() > 2:\n    LIMIT += 1",
        "LIMIT = 1\nmatch random.randint(1, 1):\n    case LIMIT: pass",
        "LIMIT = 1\nwith contextlib.nullcontext(1) as LIMIT:\n    pass",
        "TABLE = {'a': 1}\nTABLE.update(os.environ)\nLIMIT = TABLE['a']",
        "class Config:\n    SIZE = 1\nfor LIMIT in [1]:\n    Config.SIZE += 1",
        "N = 1\ndef make(N):\n    class Local:\n        VALUE = N\n    return Local\nA = make(1)\nLIMIT = A.VALUE",
        "class Counter:\n    def __int__(self): return 1\nLIMIT = int(Counter())",
        "import time\nLIMIT = time.timezone",
        "LIMIT = len(sys.argv)",
        "LIMIT = sys.executable",
        "LIMIT = id(None) * 0",
        "LIMIT = 1\nglobals()['LIMIT'] = 2",
        "globals()['LIMIT'] = 1",
        "from pathlib import Path\nLIMIT = Path(__file__).read_text()",
        "from pathlib import Path\nLIMIT = str(Path.cwd())",
        "from this import SALT as LIMIT",
    ],
)
def test_a_value_that_another_host_may_compute_is_stored(source, install):
    # The application's `this` hides a module of the standard library.
    install({"base": HEADER + source, "this": "import random\nSALT = random.random()"})
    assert Deploy("LIMIT: Final = LIMIT", "from base import LIMIT").machine.blueprint.constants.presumed == set()


@pytest.mark.parametrize(
    "value",
    [
        *("os.sep", "os.O_RDONLY", "signal.SIGTERM", "http.HTTPStatus.OK.value", "socket.AF_INET", "re.I | re.M"),
        *("sys.float_info.max", "sys.maxsize", "decimal.ROUND_HALF_UP", "uuid.NAMESPACE_DNS", "datetime.MAXYEAR"),
        *("datetime.timezone.utc.tzname(None)", "io.DEFAULT_BUFFER_SIZE", "stat.S_IRUSR", "tuple(keyword.kwlist)"),
        *("float(Fraction(1, 3))", "str(Path('/srv') / 'data')", "Path(__file__).with_suffix('.db').name"),
    ],
)
def test_a_constant_of_the_standard_library_overrides_a_stored_value(value):
    imports = "import datetime, decimal, http, io, keyword, os, signal, socket, stat, sys, uuid\n" + FRACTION_AND_PATH
    first = Deploy("value: Any = 'stored'").do("pass")
    second = Deploy(f"value: Final = {value}", imports + "\n__file__ = '/deployed_shop.py'", first)
    assert second.show("self.value") == repr(second.kind.value)


@pytest.mark.parametrize(
    "field", ["rate: Final = Fraction(1, 3)", "rate: Final[Path] = Path('a1')", "RATE: Path = Path('1')"]
)
def test_a_literal_fraction_or_path_follows_the_code(field):
    name = field.partition(":")[0]
    first = Deploy(f"{field}; total: int = 0", FRACTION_AND_PATH).do("self.total = 1")
    second = Deploy(field.replace("1", "2"), FRACTION_AND_PATH, first)
    assert "2" in second.show(f"self.{name}")
    assert name in second.rejection(f"self.{name} = 1")


@pytest.mark.parametrize("field", ["HOME: Path = Path.cwd()", "rate: Fraction = Fraction(1, 3)"])
def test_any_other_fraction_or_path_is_refused(field):
    with pytest.raises(ConfigurationError, match="msgspec cannot encode"):
        Deploy(field, FRACTION_AND_PATH)


def test_a_class_in_a_notebook_may_use_what_another_cell_has_imported():
    first = Deploy("RATE: Final = Decimal('1')", "globals()['Decimal'] = __import__('decimal').Decimal")
    assert first.machine.blueprint.constants.certain == {"RATE"}


@pytest.mark.parametrize(
    ("value", "follows_code"),
    [("1", True), ("(1, None, True)", True), ("10**9 + 1", False), ("'1'", False), ("0.1", False)],
)
def test_without_source_code_only_a_simple_value_follows_the_code(value, follows_code):
    first = Deploy(f"MAX: Final = {value}", has_source=False).do("pass")
    shown = first.show("self.MAX")
    second = Deploy(f"MAX: Final = {value.replace('1', '2')}", after=first, has_source=False)
    assert (second.show("self.MAX") != shown) == follows_code
