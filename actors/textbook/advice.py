"""Give the remedy for a member's failure in terms of start(), because a node's errors name command-line options."""

from redpaxos.paxos.errors import REPLACE_ADVICE
from redpaxos.paxos.membership.peers import LOST_STORE_ADVICE

_NAME_IS_TAKEN = (
    "another actor has or had this name, and the others remember its state. Give this actor a new name. To run under "
    "one name repeatedly, pass the same data_dir from the first start on"
)
_VOTES_ARE_MISSING = (
    "another acceptor has or had this name, and this one lacks its promises and votes. An acceptor can start again "
    "only with the data_dir that it had before. If it had none or has lost it, the other acceptors continue "
    "without it"
)
_NEW_NAME = "start the actor under a new name, with an empty data_dir"
_NEW_ACCEPTOR = "continue with the other acceptors, or replace this one with a node on an empty data_dir"
_OPTIONS = {
    "Start the node with --rejoins, which sets the store aside, or": "Do not reuse the store;",
    ": to bootstrap a cluster, correct its name or --members; to join a cluster, add --waits": (
        ": correct its name or `acceptors`"
    ),
    "--members": "`acceptors`",
    "--data-dir": "data_dir",
}


def reworded(message: str, role: str) -> str:
    """Return a node's error message with the advice that applies to a member."""
    is_acceptor = role == "acceptor"
    advice = {
        LOST_STORE_ADVICE: _VOTES_ARE_MISSING if is_acceptor else _NAME_IS_TAKEN,
        REPLACE_ADVICE: _NEW_ACCEPTOR if is_acceptor else _NEW_NAME,
    }
    for for_node, for_member in (advice | _OPTIONS).items():
        message = message.replace(for_node, for_member)
    return message


def reword(error: BaseException, role: str) -> None:
    """Replace the advice in the error itself, so that logs show the new advice too."""
    error.args = tuple(reworded(each, role) if isinstance(each, str) else each for each in error.args)


def explanation(name: str, role: str, failure: BaseException, *, has_directory: bool) -> str:
    """Return the cause of a member's failure, and the remedy."""
    cause = f"actor {name} has failed with {type(failure).__name__}: {failure}".rstrip(".: ")
    if "data_dir" in cause:  # The cause includes its own remedy.
        return cause
    if has_directory:
        return f"{cause}. Fix the cause, and start the actor again with the same data_dir"
    if role == "acceptor":
        return f"{cause}. Its votes were in memory, and only an acceptor with a data_dir can start again"
    return f"{cause}. Fix the cause, and start the actor under a new name; only one with a data_dir can keep its name"
