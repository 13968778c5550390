"""How a new store or a new member gets the right to vote, and how members change.

facts           what a store keeps about itself: that it is admitted, its members, and more
peers           which stores and members an actor accepts messages from
id_proof        from which frames an actor may take the cluster's id
seats           whether the stores of a node belong together, and to the members
admission       a store may vote once enough members have registered it
state_transfer  how a new member, or each member after a removal, copies the votes of the others
changes         which change of the members may be proposed, and which were decided
"""
