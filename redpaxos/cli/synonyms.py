"""Understand the words that people bring from etcdctl and redis-cli, such as `kv set` for `kv put`."""

import click

# `--help` lists only the names on the right.
_SYNONYMS = {"set": "put", "delete": "del", "rm": "del", "list": "ls"}


class SynonymGroup(click.Group):
    """A group that also finds its commands by their synonyms."""

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Return the command with this name or synonym."""
        return self.commands.get(cmd_name) or self.commands.get(_SYNONYMS.get(cmd_name, ""))

    def resolve_command(self, ctx: click.Context, args: list[str]) -> tuple[str | None, click.Command | None, list[str]]:
        """Run the command under its own name, so that it reads its own environment variables."""
        _, command, rest = super().resolve_command(ctx, args)
        return None if command is None else command.name, command, rest
