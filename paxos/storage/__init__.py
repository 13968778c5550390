"""The records that roles persist, and how they read them back; actors/storage/ keeps them.

records          one struct for each kind of record
reader           the port through which roles read their store
damage           damaged copies of chosen values, which a store reports
cluster_id       the id that tells the cluster's history from others of its name
releases         the formats of each release, and which one the cluster runs as
snapshot         the state of a replica, in parts
truncated_slots  which slots of a range were truncated
"""
