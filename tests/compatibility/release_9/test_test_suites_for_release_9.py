"""Test suites that were written for redpaxos.testing of 0.9.0 behave as they did there."""

import json
from datetime import date
from functools import partial
from unittest import mock

from redpaxos.testing import LocalCluster


def test_a_subclass_of_the_cluster_may_have_its_own_helper_to_connect():
    class PatientCluster(LocalCluster):
        def append(self, value):
            return self._connect().propose(value)

        def _connect(self):
            return self.connect(timeout=60)

    with PatientCluster("memory", members=["n1"]) as nodes:
        assert nodes.append("blue").revision == 1


def test_publish_uses_the_encoder_that_the_program_has_installed():
    class DateEncoder(json.JSONEncoder):
        def default(self, o):
            return o.isoformat()

    with LocalCluster("memory", members=["n1"]) as nodes:
        with mock.patch("json.dumps", partial(json.dumps, cls=DateEncoder)):
            nodes.publish({"value": date(2020, 1, 2)})
        assert nodes.chosen()["value"] == "2020-01-02"
