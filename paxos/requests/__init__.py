"""What clients ask a node, one file for each kind of request.

commands          put values into the log
backlog           the published proposals that a node keeps in case it leads next
waiting_commands  keeps the commands that wait for their outcome
early_decisions   remembers decisions that overtook their published proposal
decrees           decide named values, each once, and list their names
key_expiry        ends keys that have a time to live
backups           hands out pages of a backup, and loads its log
retention         which proposed values the log forgets, on request or by the settings
decree_fast_path  decides an uncontested decree in fewer steps
operations        change the state machines, within a session
classes           runs the calls and reads of replicated classes
queries           read the state machines without a write
watches           read the state machines when they change
answers           makes the answers to queries and watches, and limits those of one cycle
log_pages         read the log
json_reads        read the log over the JSON channels
"""
