"""The records that roles persist, and the interface for reading them back. The stores are in redpaxos/storage/.

records          one struct for each kind of record
reader           the interface through which roles read their store
damage           damaged copies of chosen values, which a store reports
cluster_id       the id that distinguishes the cluster from others with the same name
formats          the format versions of each release, and the cluster version
snapshot         the state of a replica, in parts
truncated_slots  which slots of a range were truncated
"""
