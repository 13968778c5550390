"""Define the kinds of fault, the effects that a run's statistics count, and the links that each partition cuts.

The partial partitions are from Ng, Haridi and Carbone, "Omni-Paxos: Breaking the Barriers of Partial Connectivity"
(2023), section 2. In these, no node reaches all others, or the only node that does has an outdated log. At least one
node can still reach a quorum.
"""

from itertools import pairwise

from redpaxos.simulation.scenarios.plan import Fault

# Faults of a single write.
BEFORE = "power cut before a write"
AFTER = "power cut after a write"
ERROR = "failed write"
FULL = "full disk"

# What a power failure does to unsynced writes.
LOST = "unsynced writes lost"
TORN = "unsynced writes torn"
REORDERED = "unsynced writes reordered"

# A flipped bit in a file, and its two outcomes: the store fails to open, or has lost nothing.
FLIPPED = "flipped bit"
FLIP_REFUSED = "flipped bit refused"
FLIP_HARMLESS = "flipped bit harmless"

# Silent corruption, and the nodes' reactions to it.
ROW_FLIPPED = "flipped bit in a row"
KEY_FLIPPED = "flipped bit in a key"
PAGE_LOST = "lost page write"
LATENT = (ROW_FLIPPED, KEY_FLIPPED, PAGE_LOST)
ROW_REPAIRED = "row repaired"
KEY_FOUND = "flipped key found"
STOPPED_BY_DAMAGE = "node stopped by damage"

WALL_CLOCK_SET = "wall clock set"
"""A node's wall clock moves by `amount` seconds. Its timers and its monotonic clock are unaffected."""

SNAPSHOT_LOST = "snapshot lost"
"""The loss of a replica's snapshot, when the log may be truncated."""

# Membership changes.
REPLACED = "member replaced"
JOINED = "member added"
REMOVED = "member removed"
RETURNED = "member returned"

# A node is lost permanently with its stores, and a new proposer or learner may take its place.
RETIRED = "node retired"
COPY_RESTORED = "copy restored"
SHARED_DISK_LOST = "shared disk lost"
MEMORY_LOST = "store in memory lost"

# Faults that give nodes copies of their disks, or empty disks.
REVERTED = "disks reverted"
STOPPED_COPY = "directory restored"
LOG_REVERTED = "log reverted"
MEMORY_REVERTED = "machine reverted"
CLONED = "node cloned"
EMPTIED = "all disks emptied"
SECOND_BOOTSTRAP = "second founder"
COPIES = (REVERTED, STOPPED_COPY, LOG_REVERTED, MEMORY_REVERTED, CLONED)
"""Faults that copy disks, and use the copies after `seconds`.

`amount` is how long a reverted node is down, or how long a clone runs.
"""

# The fast paths that frames take under a stable leader.
ON_FAST_PATH = "frame in a lane"
OWN_VOTE = "own vote in the lane"
VISIT = "visit"
THRIFTY_PROPOSAL = "proposal to partners"
THRIFTY_TIMEOUT = "silent partner"

BURSTS = {
    "storm": {"loss": 1.0},
    "duplication burst": {"duplication": 1.0},
    "delay burst": {"delay_seconds": 0.5},
    "reordering burst": {"reorders": 1.0, "spread_seconds": 0.5},
    "frame corrupted": {"corruption": 1.0},
}
"""For each kind of burst, the `LinkPlan` fields that it changes and their multipliers for the fault's amount."""

ONE_CUT_OFF = "one server cut off"
OUTAGES: dict[str, dict[str, float]] = {
    "one server killed": {"noticed_seconds": 0.0},
    "one server frozen": {"delay_seconds": 3600.0},
    "one server slow": {"delay_seconds": 0.15, "noticed_seconds": 3600.0},
    ONE_CUT_OFF: {},
}
"""The faults that affect one of several servers, each with the fields of its `Outage`."""

FAULTS = {
    # ---- nodes
    "crash": "a node loses power",
    "crash of all": "every node loses power at the same time",
    "restart loop": "a node loses power repeatedly, soon after each start",
    "stop": "a node is told to stop, and is started later",
    "pause": "a node processes nothing for a while and does not notice it",
    "slow node": "a node processes its messages late",
    "fast clock": "the clock and timers of a node are too fast",
    "slow clock": "the clock and timers of a node are too slow",
    "clock jump": "the clock of a node jumps forward or back",
    WALL_CLOCK_SET: "the wall clock of a node, which gives entries their time, is set forward or back",
    "power cut while sending": "a node loses power between two messages that it sends in one cycle",
    # ---- disks
    BEFORE: "a node loses power just before a write",
    AFTER: "a node loses power after a write, before it sends the messages that depend on it",
    LOST: "unsynced writes are lost in a crash",
    TORN: "a crash keeps some sectors of an unsynced write and loses others (real stores)",
    REORDERED: "a crash keeps an unsynced sector and loses an earlier one (real stores)",
    "slow disk": "every sync takes long, and delays what depends on it",
    ERROR: "a sync fails",
    FULL: "the disk is full",
    "wipe": "a node restarts with empty disks",
    "wrong disk": "a node is started with empty disks by mistake, and later with its own",
    "old copy": "a node restarts with a stale copy of its disks, which their guards detect",
    "old log": "a node restarts with a stale copy of its log's store, which the guard does not detect",
    REVERTED: "a node restarts on a snapshot of its volume that was taken while it ran",
    STOPPED_COPY: "a node restarts on a copy of its directory that was made while it was stopped",
    LOG_REVERTED: "a node restarts on a snapshot of its log's store, beside the present store of its acceptor",
    MEMORY_REVERTED: "a machine is reverted to a snapshot of its disks and memory, and continues without a restart",
    CLONED: "a second process starts on a snapshot of a node's volume",
    SECOND_BOOTSTRAP: (
        "a node starts on empty disks beside the running cluster, as the only member of a cluster of the same name"
    ),
    EMPTIED: "all nodes restart with empty disks, while the clients continue",
    SNAPSHOT_LOST: "a node restarts without the snapshot of its state machines",
    REPLACED: "a member is lost permanently, and a new node replaces it",
    RETIRED: "a disk is lost with all its nodes, within the tolerated number, and the non-members are replaced",
    JOINED: "a new node joins the members",
    REMOVED: "a member is removed, while it runs or after it was lost",
    RETURNED: "a node joins under a current or former member's name, on empty disks",
    FLIPPED: "a bit of a file flips while its node is down (real stores)",
    ROW_FLIPPED: "a bit of a stored vote or learned value flips while its node runs",
    KEY_FLIPPED: "a bit of a key flips in the memory of a running node",
    PAGE_LOST: "a node restarts without a synced row, or with an earlier page of its database (real stores)",
    # ---- links
    "one way": "the others do not receive what one node sends, but it receives all",
    "isolated": "one node is cut off from all others",
    "split": "the nodes are split into two parts that do not reach each other",
    "ring": "each node reaches only two neighbours",
    "chain": "like a ring, but with one link cut",
    "star": "one node reaches all others, which do not reach each other",
    "bridge": "only one node connects two halves",
    "constrained": "a node is isolated until its log is old, and then becomes the middle of a star",
    "flapping": "the links of a node are cut and restored repeatedly",
    "patchwork": "random links are cut, and others after a moment",
    "message into a cut link": "a message is sent over a cut link",
    # ---- messages
    "loss": "a message is lost",
    "duplication": "a message arrives twice",
    "late message": "a message arrives long after it was sent",
    "message across lives": "a message to one incarnation of a node arrives at a later one",
    "reordering": "a message overtakes an earlier one",
    "storm": "most messages are lost for a while",
    "duplication burst": "most messages arrive twice for a while",
    "delay burst": "all messages are late for a while",
    "reordering burst": "messages arrive in any order for a while",
    "frame corrupted": "a frame is cut short, or has a flipped bit if the cluster signs its frames",
    "garbage frame": "a malformed frame, or one of another cluster, arrives on an internal channel",
    # ---- the Redis server
    "server down": "the server is down, and nothing can be published",
    "server killed": "the server is killed with the messages that it has, and restarts empty",
    "server frozen": "the server freezes, and continues later with all its messages",
    "one server killed": "one of several servers is killed, and restarts empty",
    "one server frozen": "one of several servers freezes, and continues later with all its messages",
    "one server slow": "one of several servers delays all its messages",
    ONE_CUT_OFF: "some nodes do not reach one of several servers, and notice it only after a second",
    "subscriptions lost": "the server loses all subscriptions, until each participant notices and subscribes again",
    "subscriber cut off": "the server drops one participant, until it notices and subscribes again",
    "publish while the server is down": "publishing fails because the server is down, and the message is not delivered",
    "publish error, delivered": "publishing fails, but the message is delivered",
    "publish error, lost": "publishing fails, and the message is lost",
}

CONSEQUENCES = {
    "unheard in a round": "a participant did not receive a message in a synchronous round",
    "aimed at the leader": "a fault hit the leader",
    "message to a lost subscription": "a message was lost because its receiver had no subscription",
    "loss in a killed server": "a message was in the server when it was killed",
    "loss in one server": "a message went over a server that its sender or receiver did not reach",
    "sent over another server": "a message was sent again, because its server was gone or in doubt",
    "message of the dead": "a node crashed while its disk was busy, so that waiting messages were not sent",
    "stranger refused": "the peers refused a node because they know another store under its name",
    "calm before the first start was over": (
        "the core was not admitted when the faults stopped, so all nodes had to start again"
    ),
    "former member refused": "a replaced member learned that it is no longer a member, and stopped",
    "old disk turned up": "a second process started on the old disks of a member that returned",
    COPY_RESTORED: "the replacement of a proposer or learner on disk passed its health check",
    SHARED_DISK_LOST: "several nodes were retired together, because they had the same disk",
    MEMORY_LOST: "the process of a node without a disk ended",
    "log truncated": "a node truncated its log",
    "state lacked": (
        "a node started without its state, needed slots that were truncated, and got the state of another node"
    ),
    "old log found out": "a node detected that its log's store had forgotten something, and stopped",
    "memory taken back": (
        "a reverted machine continued with its old memory; the others had restarted since, and started again"
    ),
    "copy stopped": "a reverted node or a clone stopped, because its store is stale or was cloned",
    "original stopped": "a node stopped, because its clone had taken part or was there first",
    "quorum without a witness": "a stale store met a quorum in which no member had recorded its later incarnation",
    "harm without a witness": "an invariant broke after such a quorum, which the guarantees allow",
    FLIP_REFUSED: "a store detected a flipped bit, and its node did not start",
    FLIP_HARMLESS: "a store with a flipped bit had lost nothing",
    ROW_REPAIRED: "a node replaced a damaged row with another node's copy",
    KEY_FOUND: "a node found a flipped bit in its memory, stopped, and was restarted",
    STOPPED_BY_DAMAGE: "a node stopped permanently because of damage that it cannot repair",
    "node stopped by its storage": "a node stopped because of a disk fault",
    ON_FAST_PATH: "an actor carried out a frame without a cycle",
    OWN_VOTE: "the leader's own acceptor answered a proposal inside the leader's lane",
    VISIT: "an acceptor ran a cycle inside a step of the proposer beside it",
    THRIFTY_PROPOSAL: "a lone proposal went to the leader's partners alone",
    THRIFTY_TIMEOUT: "a proposal went to all acceptors, because a partner had not voted in time",
}
Pair = tuple[str, str]

LINKS = ("one way", "isolated", "split", "flapping", "patchwork", "ring", "star", "bridge", "chain", "constrained")
"""The kinds of fault that cut links.

`targets` has the nodes in order. For a split, `amount` is the number of nodes on one side. For a patchwork, other
random links are cut every `amount` seconds, so that each message reaches other nodes. In a constrained partition the
first node is isolated for half of the time. Then its log is outdated, and it is the only node that the others reach.
"""


def _crosses(side: set[str], source: str, target: str) -> bool:
    """Return whether a link has exactly one end on this side."""
    return len(side & {source, target}) == 1


def cut_links(fault: Fault) -> list[Pair]:
    """Return the directed links between the fault's targets that are cut when it begins."""
    names = fault.targets
    size = len(names)
    both = [(a, b) for a in names for b in names if a != b]
    # For a chain or a ring, the links between neighbours. All others are cut.
    kept: set[Pair] = set()
    match fault.kind:
        case "one way":
            return [(names[0], name) for name in names[1:]]
        # All three begin by cutting off the first node.
        case "isolated" | "flapping" | "constrained":
            return [pair for pair in both if names[0] in pair]
        case "split":
            side = set(names[: int(fault.amount)])
            return [(a, b) for a, b in both if _crosses(side, a, b)]
        case "patchwork":
            # Its random links are cut later, one period after the other.
            return []
        case "bridge":
            # Only the first node connects the two halves.
            side = set(names[1 : 1 + size // 2])
            return [(a, b) for a, b in both if names[0] not in (a, b) and _crosses(side, a, b)]
        case "star":
            return [pair for pair in both if names[0] not in pair]
        case "chain":
            kept = {pair for a, b in pairwise(names) for pair in ((a, b), (b, a))}
        case "ring":
            kept = {pair for a, b in pairwise((*names, names[0])) for pair in ((a, b), (b, a))}
    return [pair for pair in both if pair not in kept]
