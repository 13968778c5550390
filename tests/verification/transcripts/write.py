"""Regenerate the sequence diagrams of all scripts: python -m tests.verification.transcripts.write."""

from tests.verification.transcripts.scripts import LADDERS, SCRIPTS


def write_all() -> None:
    """Replace the stored diagrams with the scripts' current output."""
    LADDERS.mkdir(exist_ok=True)
    for path in LADDERS.iterdir():
        path.unlink()
    for script in SCRIPTS:
        (LADDERS / f"{script.__name__}.txt").write_text(script().ladder())


if __name__ == "__main__":
    write_all()
