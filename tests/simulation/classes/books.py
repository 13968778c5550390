"""Three versions of a replicated class: a book of payments, in which each call leaves one line with its own token.

Every response has a checksum of all lines so far. So the lines at the end of a run show whether each response is still
correct.
"""

import zlib
from dataclasses import dataclass, field
from random import Random

from redpaxos.machine import read

DICE = Random()
"""All nodes draw from this one stream, so a call that runs again draws another number. Each run seeds it."""

Line = tuple[str, str, int]
"""The token of a call, an account, and an amount."""
Receipt = tuple[int, int, dict[str, int]]
"""How many lines the book has, their checksum, and the totals of some accounts."""


def checksum_of(lines: list[Line]) -> int:
    return zlib.crc32(repr(lines).encode())


@dataclass
class Account:
    total: int = 0


@dataclass
class TippedAccount:
    total: int = 0
    tips: list[str] = field(default_factory=list)


@dataclass
class OwnedAccount:
    owner: str
    total: int = 0


# In a real program, each version has its record under the same name in the same module.
for record in (TippedAccount, OwnedAccount):
    record.__name__ = Account.__name__
    record.__qualname__ = Account.__qualname__


class FirstBook:
    """The version that a cluster of release 4 has."""

    lines: list[Line]
    accounts: dict[str, Account]

    def __init__(self) -> None:
        self.lines = []
        self.accounts = {}

    def pay(self, token: str, account: str) -> Receipt:
        """Pay 1. This is the only method that is deterministic and equal in all versions, as release 4 requires."""
        return self._enter(token, account, 1)

    def gamble(self, token: str, account: str) -> Receipt:
        return self._enter(token, account, self._draw())

    def fail(self, token: str, account: str) -> Receipt:
        """Add a line, which is kept, and then raise an error that would stop a node if a replica ran this."""
        self._enter(token, account, self._draw())
        raise DICE.choice((OSError(5, "no disk"), MemoryError(), SystemExit(), KeyboardInterrupt(), KeyError(token)))

    def spoil(self, token: str, account: str) -> Receipt:
        """Enter a line and store one object twice, so that the call is undone."""
        receipt = self._enter(token, account, self._draw())
        self.accounts["twin"] = self.accounts[account]
        return receipt

    def reorder(self, token: str, account: str) -> Receipt:
        """Enter a line, and move its account to the end of the dict."""
        receipt = self._enter(token, account, self._draw())
        self.accounts[account] = self.accounts.pop(account)
        return receipt

    @read
    def totals(self) -> Receipt:
        return self._receipt(*self.accounts)

    def _enter(self, token, account, amount):
        self.lines.append((token, account, amount))
        self.accounts.setdefault(account, self._new_account()).total += amount
        return self._receipt(account)

    def _receipt(self, *accounts):
        return len(self.lines), checksum_of(self.lines), {name: self.accounts[name].total for name in accounts}

    def _draw(self):
        return DICE.randint(1, 99)

    def _new_account(self):
        return Account()


class SecondBook(FirstBook):
    """Changes a rule and adds a method, a field and an attribute. Other versions must preserve unknown data."""

    accounts: dict[str, TippedAccount]
    tip_count: int = 0

    def tip(self, token: str, account: str) -> Receipt:
        receipt = self._enter(token, account, self._draw())
        self.accounts[account].tips.append(token)
        self.tip_count += 1
        return receipt

    @read
    def everything(self) -> tuple[list[Line], dict[str, TippedAccount], int]:
        return self.lines, self.accounts, self.tip_count

    def _draw(self):
        return DICE.randint(100, 199)

    def _new_account(self):
        return TippedAccount()


class MisfitBook(FirstBook):
    """Needs an attribute that the accounts of the other versions lack. It rejects all calls once there is one."""

    accounts: dict[str, OwnedAccount]

    def _new_account(self):
        return OwnedAccount("nobody")
