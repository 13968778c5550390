"""Plans that each aim at one kind of situation, which random plans rarely reach.

disks              a proposer on an old log, a voter that loses its disk, and production stores on real files
copies             disks are reverted to copies, nodes are cloned, and all disks are emptied
dueling_proposers  several proposers compete
members            members are replaced, added and removed, and come back under their names
ephemeral_keys     keys that end with their session, or with a time to live
contention         clients that add to one number, and claim the same keys
quotas             an operator sets quotas that the clients' keys meet
sequential         one caller, whose operations take the fast paths, and copies of members under it
networks           several Redis servers, which fail one by one, and links that stay slow
upgrades           nodes of two releases, and upgrades
appends            conditional, batched and ordered appends
damage             lost page writes, and bits that flip unnoticed in rows and keys
forgetting         truncated and trimmed logs, ids that expire, forgotten decrees
"""
