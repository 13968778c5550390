"""The background check visits every row in time, in small steps."""

import pytest

from redpaxos.protocol.effects import NOTHING
from redpaxos.protocol.groups import LOG
from redpaxos.protocol.messages.local import DamageFound
from redpaxos.protocol.settings import Settings
from redpaxos.protocol.store.damage import Damage
from redpaxos.protocol.store.records import Learned
from redpaxos.replica.scrub.scrubber import SCRUB, STEP_BYTES, Scrubber
from tests.helpers.node_context import FIRST, context, empty_store, started


def scrubber_of(step_count, scrub_seconds):
    store = empty_store()
    store.write([Learned(LOG, slot, FIRST, bytes(STEP_BYTES), 1, 0, ()) for slot in range(step_count)], sync=True)
    node = context(settings=Settings(scrub_seconds=scrub_seconds).checked())
    return Scrubber(node, store), store, node.time


@pytest.mark.parametrize(("step_count", "scrub_seconds"), [(0, 3600), (3, 3600), (100, 10), (100, 1)])
def test_damage_is_found_within_scrub_seconds_in_every_pass(step_count, scrub_seconds):
    scrubber, store, time = scrubber_of(step_count + 1, scrub_seconds)
    damage = Damage("learned", LOG, 0)
    assert store.flip_bit(damage)
    effects = scrubber.begin()
    assert scrubber.age_seconds is None
    for _ in range(3):
        deadline = time.milliseconds + 1000 * scrub_seconds
        while True:
            time.milliseconds += round(1000 * started(effects)[SCRUB].after_seconds)
            assert not scrubber.is_overdue
            effects = scrubber.step()
            if effects.send_local:
                break
        assert effects.send_local == (DamageFound(damage),)
        assert time.milliseconds <= deadline
        assert scrubber.age_seconds == 0


def test_a_pass_is_spread_over_half_of_scrub_seconds():
    scrubber, _, _ = scrubber_of(100, 10)
    assert started(scrubber.step())[SCRUB].after_seconds == pytest.approx(0.05, rel=0.05)
    assert not scrubber.is_between_passes


def test_a_check_that_has_not_ended_in_time_is_overdue():
    scrubber, _, time = scrubber_of(1, 10)
    time.milliseconds = 10_001
    assert scrubber.is_overdue


def test_zero_turns_the_check_off():
    scrubber, _, time = scrubber_of(1, 0)
    time.milliseconds = 10**9
    assert scrubber.begin() is NOTHING
    assert not scrubber.is_overdue
