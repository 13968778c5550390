"""What programs import to write a state machine. The machines themselves are in redpaxos/machines/.

port  the interface that every machine implements
"""
