"""What nodes and clients share: values, messages, stored records and settings. It has no role, and performs no I/O.

Folders
    messages/       the messages between nodes, and between the roles of one event loop
    published/      requests and announcements as JSON, for redis-cli and any language
    slots/          the value of a slot: its encoding, its stored forms and its entries
    store/          the records that roles persist, and how roles read them back

Values
    values          commands and operations, the batch in a slot, the entries of the log
    headers         how an entry's headers are stored with its value
    notes           the versions and times that executing a slot assigns
    command_checks  validates a command, and compares it with entries
    groups          the log, and one group for each decree
    prefixes        the common prefix of keys

Nodes
    ballot          proposal numbers; no two nodes own the same one
    quorum          which sets of acceptors may decide
    members         which nodes vote, and how one of them is replaced
    ephemeral       the names of nodes whose files do not last
    disks           which stores may be lost together, and so are one copy
    room            the disk reserve: who takes new entries, and who rests

Rules and interfaces
    effects         a role's only output: records to write, messages to send, timers to set
    hooks           the optional hooks of a role
    releases        the releases that changed a stored format or a rule of execution
    retry           when an unanswered request is sent again
    settings        times and sizes that a deployment may change
    errors          the exceptions of the protocol, the machines and the roles
"""
