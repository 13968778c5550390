"""Plans that each aim at one kind of situation, which random plans rarely reach.

lost_disk           a voter loses its disk just after a decision
old_backup          a proposer runs on an old copy of its log, and forgets what it proposed
dueling_proposers   several proposers compete
member_replacement  nodes replace members, or join them
seat_changes        members are removed, and come back under their names
log_truncation      nodes miss slots that the others have truncated
ephemeral_keys      keys that are deleted when their session ends
expiring_keys       keys with a time to live
slow_links          links that stay slow
several_servers     several Redis servers, which fail one by one
upgrades            nodes of two releases, and upgrades
forgetting          trimmed logs, ids that expire, forgotten decrees
real_stores         production stores on real files
"""
