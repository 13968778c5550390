"""The sequential specifications that histories are checked against. Write your own as a subclass of Model.

base       the class Model
decree     a value that is decided once
key_value  the key-value store
log        an append-only log
sum        a counter
"""

from redpaxos.simulation.linearizability.models.base import ANYTHING, NOTHING, UNKNOWN, Model, ObservedOutput
from redpaxos.simulation.linearizability.models.decree import Decree
from redpaxos.simulation.linearizability.models.key_value import KeyValueModel
from redpaxos.simulation.linearizability.models.log import AppendOnlyLog

__all__ = ["ANYTHING", "NOTHING", "UNKNOWN", "AppendOnlyLog", "Decree", "KeyValueModel", "Model", "ObservedOutput"]
