"""An unannotated dict may memoize, but may not hold state."""

import pytest

from tests.unit.machines.deploys import Deploy

TYPES = """
    def rate(code): return len(code) * 7
    def draw(): return [uuid4().hex for _ in range(1)][0]
    """
BODY = """
total: int = 0
SCALE: int = 1
_RATES = dict()
def _charge(self): self.total += 1
def run(self, code: str, who: str) -> Any:
    {}
"""
FILL = "if code not in T: T[code] = rate(code) | return T[code]"


def deploy(steps, file):
    return Deploy(BODY.format(steps.replace(" | ", "\n    ").replace("T", "self._RATES")), TYPES, has_source=bool(file))


@pytest.mark.parametrize(
    "steps",
    [
        FILL,
        "if code not in T: T[code] = rate(code) * self.SCALE | self.total += T[code] | return T[code]",
        "if code in T: return T[code] | value = rate(code) | T[code] = value | return value",
        "found = T.get(code) | if found is None: found = T[code] = rate(code) | return found",
        "try: return T[code] | except KeyError: T[code] = rate(code.lower()) | return T[code]",
        "key = (code, who) | return T.setdefault(key, rate(code) + 0 * len(who))",
        "return rate(T.setdefault(code, re.compile(code)).pattern)",
    ],
)
def test_a_memo_table_is_filled(steps, tmp_path):
    host = deploy(steps, tmp_path / "shop.py")
    assert [host.call("run", code, "ann") for code in ("EUR", "EUR", "X")] == [21, 21, 7]
    assert host.show("len(Shop._RATES)") == "2"


@pytest.mark.parametrize(
    "steps",
    [
        "T[code] = rate(code)",
        "return T.setdefault(code, who)",
        "return T.setdefault(code, len(T))",
        "return T.setdefault(code, self.total)",
        "return T.setdefault(code, draw())",
        "return T.setdefault(code, date.today().year)",
        "T.setdefault(code, []).append(who)",
        "T.setdefault(code, 0) | T[code] += 1",
        "T.setdefault(code, 0) | return len(T)",
        "return T.setdefault(code, 1) if who else T.setdefault(code, 2)",
        "T.setdefault(code, 0)\ndef has(self, code: str) -> bool: return code in T",
        "if code in T: return 0 | T[code] = 1 | return 1",
        "if code in T: return T[code] | T[code] = 0 | return 1",
        "if code in T: return T[code] | T[code] = 0",
        "if code in T: return T[code] | self.total += 1 | T[code] = 0 | return 0",
        "if code not in T: T[code] = self._charge()",
        "if code not in T: T[code] = self.total = 1",
        "new = 0 | if code not in T: new = T[code] = 1 | return new",
        "found = T.get(code) | if found is None: T[code] = 1 | return found",
    ],
)
def test_state_that_resembles_a_memo_table_is_rejected(steps, tmp_path):
    host = deploy(steps, tmp_path / "shop.py")
    assert "_RATES" in host.call("run", "EUR", "ann").reason
    assert host.show("Shop._RATES") == "{}"


def test_without_source_code_the_table_counts_as_state():
    assert "_RATES" in deploy(FILL, None).call("run", "EUR", "ann").reason
