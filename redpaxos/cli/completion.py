"""Complete `--option=value` in bash."""

from click.shell_completion import BashComplete


class BashCompletion(BashComplete):
    """Bash completion that handles `--option=value`, which bash splits into three words.

    By default, click would treat the `=` as the value.
    """

    def get_completion_args(self) -> tuple[list[str], str]:
        """Return the finished arguments, with every `=` word removed, and the word that is being completed."""
        arguments, incomplete = super().get_completion_args()
        return [word for word in arguments if word != "="], incomplete
