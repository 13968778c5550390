"""Plans that target specific scenarios, which random plans rarely reach.

disks              a proposer with a stale log, a voter that loses its disk, and production stores on real files
stale_stores       disks are reverted to copies, nodes are cloned, and all disks are wiped
dueling_proposers  several proposers compete
members            members are replaced, added and removed, and come back under their names
ephemeral_keys     keys that end with their session, or with a TTL
contention         clients that add to one number, and claim the same keys
quotas             an operator sets quotas that the clients exceed
sequential         one caller, whose operations take the fast paths, while members are reverted or cloned
networks           several Redis servers, which fail one by one, and links that stay slow
bottlenecks        a node or client with little bandwidth, or one that is slow to handle messages
upgrades           nodes of two releases, upgrades, and old logs
appends            conditional, batched and ordered appends
streams            appends to streams, reads of streams, prefixes and times, and wrong wall clocks
answers            proposers take over while they hold copies of published proposals
handovers          a healthy leader hands over to a proposer that has just caught up with a trimmed log
headers            appends with headers, and clients that are too old for them
damage             lost page writes, and bits that flip unnoticed in rows and keys
layouts            separate and mixed roles, stores in memory, and replaced proposers and learners
forgetting         truncated and trimmed logs, ids that expire, forgotten decrees
"""
