"""A result is false if the command did not do what was asked."""

from redpaxos.protocol.messages.keys import Branch, Deleted, Refused


def test_a_transaction_is_true_only_if_its_conditions_held():
    assert Branch(succeeded=True, revision=0, results=())
    assert not Branch(succeeded=False, revision=7, results=(Deleted(7, count=1),))


def test_a_deletion_is_true_only_if_it_removed_a_key():
    assert Deleted(7, count=2)
    assert not Deleted(7, count=0)


def test_a_refusal_is_false():
    assert not Refused(None)
