"""Handlers for client requests, with one file for each kind of request.

commands           appends values to the log
size_limit         keeps the refusal of a large published value final, while the limits differ
verdicts           decides what the evidence proves about a command
command_responses  builds the outcomes and announcements of commands
kept_proposals     the published proposals that a node keeps in case it becomes the leader
waiting_commands   tracks the commands that are waiting for their outcome
early_decisions    remembers decisions that arrived before their published proposal
anonymous_copies   decides which copies of proposals without an id a new leader still proposes
bookmarks          tells a successor exactly which of those proposals are left
delays             accepts and cancels delayed proposals, and appends their values when they are due
decrees            decides write-once named values, and lists their names
key_expiry         expires keys that have a time to live
backups            serves the pages of a backup, and loads a backup's log
restore_gate       keeps clients away from a partly restored backup
retention          trims old entries from the log, on request or according to the settings
retention_poll     asks the nodes that can lead for their retention settings
byte_limit         measures which entries `retention_bytes` keeps
trim_notices       limits the rate at which trims are logged
erasing            erases the values of entries
decree_fast_path   decides an uncontested decree in fewer steps
operations         proposes state machine operations within a session
classes            runs the calls and reads of replicated classes
queries            reads the state machines without writing to the log
watches            reads the state machines when they change
read_responses     builds the responses to queries and watches, and limits their size per event loop iteration
log_pages          reads the log
selections         reads a page of one stream, or of the log with a prefix or a start time
held_selections    keeps the long polls for such a page
id_lookups         finds the revision of an id
stream_listing     lists the streams
json_reads         reads the log over the JSON channels
"""
