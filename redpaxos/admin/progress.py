"""Describe how far a node has come with long work: copying data from the others, and freeing disk space.

A description can follow the node's name, as in "n3 copies the log". It is empty if the node has no such work.
"""

from redpaxos.admin.report import Report

BEHIND_SLOTS = 1000
"""A node that lacks more chosen slots than this is not ready."""


def copying(report: Report) -> str:
    """Describe what a node copies. A new member needs the log, then a snapshot, and then the votes."""
    if replica := copying_to_replica(report):
        return replica
    if report.awaits_admission and report.membership.number:
        return f"reads the votes of the others{so_far(report.received_vote_bytes)}"
    return ""


def copying_to_replica(report: Report) -> str:
    """Describe the log or the snapshot that a node copies."""
    if report.slots is None or report.missing_machines:
        return ""
    end_slot = max(report.known_end, report.required_slots)
    if report.slots < max(report.required_slots, end_slot - BEHIND_SLOTS):
        return f"copies the log: {report.slots:,} of {end_slot:,} slots ({100 * report.slots // end_slot} %)"
    return f"copies a snapshot{so_far(report.snapshot_draft_bytes)}" if report.lacks_state else ""


def freeing(report: Report) -> str:
    """Describe the trimmed entries that a node deletes, or else the space that it returns."""
    if report.undeleted_entries:
        return f"deletes trimmed entries: {report.undeleted_entries:,} left"
    if report.returning_bytes:
        return f"returns free space to the file system: {report.returning_bytes / 1e6:,.0f} MB left"
    return ""


def so_far(size_bytes: int) -> str:
    """Return the end of a description of work whose total is unknown."""
    return f": {size_bytes / 1e6:,.1f} MB so far" if size_bytes else ""
