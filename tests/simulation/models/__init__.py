"""Compare one replica or state machine with a model, under the random commands of a seed. No cluster runs.

verdict            the result of a comparison
missing_machines   when a replica that lacks a state machine must stop
record_quotas      which writes the quota and the record limit admit
restored_state     what a resumed restore leaves in the state machines
"""
