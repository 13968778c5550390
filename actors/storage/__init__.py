"""What must survive a crash: one port, SQLite on disk, and a dictionary for tests.

    base            the port, and its errors
    memory          a store in memory, with which every other store is compared
    sqlite          a store in one SQLite file
    journaled       the same with a journal in front of it: the default

What they are made of
    opening         checks a store before it is used
    database        writes records to SQLite, and reads rows
    schema          one table for each record type, and a checksum in every row
    totals          the sum of each table's checksums, which shows a stale page
    checks          checks rows when the store is opened, when they are read, and in the background
    id_index        the revision of each command id
    id_table        the latest ids, in memory
    id_files        the older ids, in files that a thread merges and expires
    id_file         one such file, with a checksum in every bucket
    id_loading      fills the index when a store is opened
    slot_cache      decoded slots, from which repeated proposals are answered
    journal         a preallocated file, where a synced write is small
    write_behind    moves records from the journal to the database, on its own thread
    worker          such a thread
    guard           lets one process at a time use a store, and finds lost writes
    snapshot_file   the snapshot of a replica
    files           files and directories that survive a power failure, and keep their names
    system          file locks, and the refusal of stores on Windows
    error_messages  storage errors, in one line

A database's *filter* is an in-memory Bloom filter of its groups.
"""
