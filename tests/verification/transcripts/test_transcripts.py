"""One readable schedule for each well-known Paxos bug: the real roles pass, and mutants fail
(tests/verification/mutations).

Each script's sequence diagram is stored under ladders/ for people to read.
`python -m tests.verification.transcripts.write` regenerates them after a change.
"""

import pytest

from tests.verification.transcripts.scripts import LADDERS, SCRIPTS, Script


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda script: script.__name__)
def test_the_real_roles_pass_the_script(script: Script) -> None:
    assert script().ladder() == (LADDERS / f"{script.__name__}.txt").read_text()


def test_every_stored_sequence_diagram_belongs_to_a_script() -> None:
    assert {path.stem for path in LADDERS.iterdir()} == {script.__name__ for script in SCRIPTS}
