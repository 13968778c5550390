"""A call that changes an attribute of a class is rejected, because the change would exist in only one process."""

import pytest

from tests.classes.deploys import Deploy

TYPES = """
    Mode = Enum("Mode", "OPEN CLOSED")
    @dataclass
    class Row:
        size: int = 0
        last = 0
        seen: ClassVar[list] = []
    class Numbered(Row):
        def __init__(self): Row.last += 1
    class Unresolved(Row):
        other: "Missing"
    """
BODY = """
    total: int = 0
    log: list[int] = [0]
    rows: defaultdict[int, Row] = defaultdict(Row, {0: Row()})
    tags: tuple[set[int], bytearray] = (set(), bytearray())
    later: ClassVar[int]
    COUNT = 0
    MODE = Mode.OPEN
    _CACHE = None
    _RATES: ClassVar[dict] = {}
    logger = logging.getLogger("shop")
    @classmethod
    def _count(cls): cls.total += 1
    def pay(self, code: str) -> int:
        self.total += 1
        exec(code, globals() | locals())
        return self.total
    """
CHANGES = [
    ("Shop.total += 1", "Shop.total"),
    ("self.__class__.total = 1", "Shop.total"),
    ("type(self).COUNT += 1", "Shop.COUNT"),
    ("self._count()", "Shop.total"),
    ("del Shop.COUNT", "Shop.COUNT"),
    ("Shop.log.append(1)", "Shop.log"),
    ("Shop.log.append(1); Shop.log = []", "Shop.log"),
    ("Shop.rows[1]", "Shop.rows"),
    ("Shop.rows[0].size = 1; Shop.rows[0].note = 1", "Shop.rows"),
    ("Shop.tags[0].add(1); Shop.tags[1].append(1)", "Shop.tags"),
    ("Shop.MODE = Mode.CLOSED", "Shop.MODE"),
    ("Shop._CACHE = {}", "Shop._CACHE"),
    ("Shop._CACHE = len", "Shop._CACHE"),
    ("Shop.added = 5", "Shop.added"),
    ("Row.added = []", "Row.added"),
    ("Row.size += 1", "Row.size"),
    ("Numbered()", "Row.last"),
    ("Shop.COUNT = 1; raise ValueError", "Shop.COUNT"),
]


def contents(host):
    attributes = "[(name, getattr(one, name)) for one in (Shop, Row) for name in dir(one) if '__' not in name]"
    return host.show(f"{attributes}, vars(Shop.rows[0])")


@pytest.mark.parametrize("method", ["do", "pay", "show"])
@pytest.mark.parametrize(("step", "attribute"), CHANGES)
def test_the_change_is_rejected_and_undone_whatever_else_the_method_does(method, step, attribute):
    host = Deploy(BODY, TYPES).do("pass")
    before = contents(host)
    for _ in range(2):
        answer = host.read(method, f"exec({step!r})") if method == "show" else host.call(method, step)
        assert f"{attribute} is not stored" in answer.reason
        assert contents(host) == before
    assert host.call("pay", "pass") == 1


@pytest.mark.parametrize(
    "step",
    [
        "self._RATES.setdefault(1, 2); Shop._RATES = {}; Shop.later = 1; Row.seen.append(1)",
        "Shop._CACHE = re.compile('a'); Row.log = logging.getLogger(); self.logger.debug('a')",
        "self.rows[1].last += 1; self.log.append(Shop.total)",
        "type(self).__annotations__; copy.copy(Row())",
    ],
)
def test_class_variables_objects_of_libraries_and_instances_may_change(step):
    assert Deploy(BODY, TYPES).call("pay", step) == 1


def test_the_program_may_change_the_class_between_calls():
    host = Deploy(BODY, TYPES).do("pass")
    host.kind.COUNT = 5
    assert host.call("pay", "self.total += self.COUNT") == 6
    host.kind.log.append(1)
    assert host.do("pass").show("Shop.log, self.log") == "([0, 1], [0])"


def test_a_class_that_cannot_be_compared_rejects_the_call():
    host = Deploy(BODY, TYPES)
    assert "cannot be compared" in host.rejection("Shop.rows[0].__class__ = Unresolved")
