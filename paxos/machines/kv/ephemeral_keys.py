"""The ephemeral keys of the key-value store. Each is removed when the session ends that wrote it last."""

from collections import defaultdict
from collections.abc import Mapping

from redpaxos.paxos.machines.kv.keys import Runs, SortedKeys
from redpaxos.paxos.machines.kv.messages import Item


class SessionKeys:
    """The ephemeral keys of each session. They are kept in order, since sorting a million at a session's end would take a second."""

    def __init__(self) -> None:
        # Only sessions that have keys.
        self._keys: defaultdict[int, SortedKeys] = defaultdict(SortedKeys)

    def add(self, item: Item) -> None:
        """Note that this item was written."""
        if item.session:
            self._keys[item.session].add(item.key)

    def remove(self, item: Item) -> None:
        """Note that this item was overwritten or removed."""
        if item.session:
            own = self._keys[item.session]
            own.remove(item.key)
            if not own:
                del self._keys[item.session]

    def remove_prefix(self, prefix: str, keys: Runs, items: Mapping[str, Item]) -> None:
        """Note that `keys`, which are all with this prefix, are removed. It visits the keys or the sessions, whichever are fewer."""
        if keys.count <= len(self._keys):
            for key in keys:
                self.remove(items[key])
            return
        for session, own in list(self._keys.items()):
            own.remove_prefix(prefix)
            if not own:
                del self._keys[session]

    def end(self, session: int) -> Runs:
        """Forget a session, and return its ephemeral keys in order."""
        return self._keys.pop(session).remove_prefix("") if session in self._keys else Runs()
