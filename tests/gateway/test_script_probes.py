"""A script may probe for SELECT or INFO with redis.pcall, as @sesamecare-oss/redlock does."""

import pytest
import redis

pytestmark = pytest.mark.server

PROBES = "redis.pcall('SELECT', 0) redis.pcall('INFO') "
WRITE = "redis.call('SET', KEYS[1], 'held') "


@pytest.mark.parametrize("protocol", [2, 3])
def test_a_script_that_catches_its_probes_is_committed(gateway, protocol):
    client = gateway.redis(protocol=protocol)
    assert client.eval(f"{PROBES} {WRITE} return 1", 1, "lock") == 1
    assert client.exists("lock")


@pytest.mark.parametrize("step", ["redis.pcall('DEL', 'select')", "redis.pcall('FLUSHALL')", "redis.call('SELECT', 1)"])
def test_probes_hide_no_other_refusal(gateway, step):
    client = gateway.redis()
    with pytest.raises(redis.ResponseError, match="nothing was changed"):
        client.eval(f"{WRITE} {step} {PROBES * 3} return 1", 1, "lock")
    assert not client.exists("lock")
