"""A node refuses a class whose attribute may be either state or a constant, and names the annotation to add."""

import pytest

from redpaxos.classes.declarations import AmbiguousClassError
from redpaxos.errors import ConfigurationError
from tests.classes.deploys import Deploy

TYPES = """
    import array, decimal, fractions, io, pathlib, queue, types, weakref
    Mode = Enum("Mode", "OPEN CLOSED")
    class Helper: ...
    @dataclass
    class Open:
        size: int = 0
    @dataclass(frozen=True)
    class Frozen:
        value: Any = 0
    class Sealed(Struct, frozen=True):
        value: Any = 0
    """


def refusal(body, types=TYPES):
    with pytest.raises(AmbiguousClassError) as caught:
        Deploy(body, types)
    return str(caught.value)


@pytest.mark.parametrize("name", ["paid", "PAID", "_cache", "memo", "_is_paid"])
@pytest.mark.parametrize(
    "value",
    [
        *("[]", "{}", "set()", "bytearray()", "deque(maxlen=9)", "defaultdict(int)", "Counter()", "OrderedDict()"),
        *("SimpleNamespace()", "Helper()", "Open()", "Frozen([])", "Sealed({})", "(1, [])", "itertools.count()"),
        *("array.array('i')", "io.StringIO()", "queue.Queue()", "weakref.WeakValueDictionary()"),
    ],
)
def test_a_mutable_attribute_needs_an_annotation_whatever_its_name(name, value):
    assert f"annotate Shop.{name} with" in refusal(f"{name} = {value}")
    Deploy(f"{name}: ClassVar = {value}", TYPES).do("pass")


@pytest.mark.parametrize(
    "body",
    [
        *("LIMIT = 3", "NAMES = ('a', ('b',))", "names = frozenset('a')", "fee = decimal.Decimal(1)"),
        *("mode = Mode.OPEN", "A = Frozen((1,))", "A = Sealed(1)", "A = range(3)", "A = fractions.Fraction(1, 3)"),
        *("HOME = pathlib.Path('a')", "RATES = types.MappingProxyType({'a': 1})", "MISSING = object()", "kind = Open"),
        *("log = logging.getLogger('shop')", "word = re.compile('a')", "lock = threading.Lock()"),
    ],
)
def test_constants_and_objects_of_libraries_need_no_annotation(body):
    assert Deploy(f"{body}; total: int = 0", TYPES).do("self.total = 1").show("self.total") == "1"


@pytest.mark.parametrize(
    ("body", "advice", "annotation"),
    [
        ("a = deque([1])", "its type", "deque[int]"),
        ("A = deque([1])", 'Annotated[..., "stored"]', "Annotated[deque[int], 'stored']"),
        ("A: list[int] = [1]", 'Annotated[..., "stored"]', "Annotated[list[int], 'stored']"),
        ("A: Annotated[list[int], 'a'] = [1]", 'Annotated[..., "stored"]', "Annotated[list[int], 'a', 'stored']"),
        ("a: Final[list[int]] = [1]", 'Final[Annotated[..., "stored"]]', "Final[Annotated[list[int], 'stored']]"),
        ("a: Final = [1]", 'Final[Annotated[Any, "stored"]]', "Final[Annotated[Any, 'stored']]"),
    ],
)
def test_each_annotation_that_the_refusal_names_is_enough(body, advice, annotation):
    name = body[0]
    value = body.partition(" = ")[2]
    text = refusal(body)
    assert all(part in text for part in (f"Shop.{name} with {advice}.", "ClassVar[...]"))
    host = Deploy(f"{name}: {annotation} = {value}").do(f"self.{name}.append(2)")
    assert Deploy(f"{name}: {annotation} = {value}", after=host).show(f"list(self.{name})") == "[1, 2]"
    assert Deploy(f"{name}: ClassVar = {value}", after=host).show(f"list(self.{name})") == "[1]"


def test_one_refusal_names_every_attribute():
    text = refusal("count = 0; RATES = {}; LIMIT: int = 1\ndef __init__(self): self.total = 0")
    assert all(f"Shop.{name}" in text for name in ("count", "RATES", "LIMIT", "total"))


@pytest.mark.parametrize("hint", ["Row", "dict[int, list[Row]]", "Pair", "Entry", "Base"])
def test_a_mutable_attribute_of_a_record_class_needs_an_annotation(hint):
    types = """
        @dataclass
        class Base: ...
        class Mixin:
            tags = []
        class Row(Base, Mixin): ...
        class Pair(NamedTuple):
            row: Row
        class Entry(TypedDict):
            row: Row
        """
    assert "Row.tags with its type" in refusal(f"held: {hint} | None = None", types)


def test_a_default_that_could_hide_a_derived_attribute_needs_an_annotation():
    types = """
        @dataclass
        class Row:
            total = 0
            def __post_init__(self): self.total = 1
        """
    assert "Row.total with its type" in refusal("held: Row | None = None", types)


def test_only_fields_need_annotations_that_can_be_resolved():
    with pytest.raises(ConfigurationError, match="Missing"):
        Deploy("total: 'list[Missing]' = []")
    body = "log: ClassVar[Missing] = logging.getLogger(); total: int = 0\ndef _help(self, log: Missing): ..."
    assert Deploy(body).do("self.total = 1").show("self.total") == "1"
