"""Sample backups."""

import io
from pathlib import Path

from redpaxos.admin.backup.file import BackupFile

# Every later release has to restore this file.
FORMAT_1 = Path(__file__).with_name("format-1.backup")
SAVED = BackupFile(io.BytesIO(FORMAT_1.read_bytes()))
