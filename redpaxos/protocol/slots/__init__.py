"""The contents of a slot: how its value is encoded, read and rewritten.

Begin with `forms`. Each module imports only those above it.

placeholders    what stands for a trimmed value
packs           the compressed encoding of a large batch
packed_entries  a packed slot's entries, which are decompressed on demand
tombstones      the encoding of a compacted slot
batch           encodes, decodes and measures the actions of a slot
forms           the forms of a stored slot, and what each permits
entries         turns one slot into entries
packed_pages    puts packed slots into pages, and unpacks those at the client
whole_slot      decodes only some entries of a slot in memory
reading         reads pages from a store
rewriting       purges, reduces and compacts a slot; only for `replica/`
"""
