"""How a new store or a new member gets the right to vote, and how members change.

facts           what a store keeps about itself: that it is admitted, its members, and more
peers           which stores and members an actor accepts messages from
id_proof        from which frames an actor may take the cluster's id
seats           whether the stores of a node belong together, and to the members
lineage         no member that has recorded a store's later life counts its vote
marks           how far the synced writes of a store got
witness         what one actor knows of another's store
twins           the search for another process on a copy of the store
admission       a store may vote once enough members have registered it
state_transfer  what a new member learns from the others before it votes, and the members from each other after a removal
changes         which change of the members may be proposed, and which were decided
"""
