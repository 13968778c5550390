"""Check a cluster and its Redis.

`redpaxos health` reports in one line whether the cluster works, and `redpaxos doctor` whether its Redis is suitable.
`redpaxos report` collects the data for a bug report.
"""

from typing import Any

import click

from redpaxos.cli.commands import client_options
from redpaxos.cli.exit_codes import ExitCode, say
from redpaxos.cli.options import Cluster, Urls, config_option, credentials_options, env_option, output_option
from redpaxos.cli.output import print_json, print_line
from redpaxos.cli.repeated import CheckedCommand
from redpaxos.errors import NotDoneError
from redpaxos.paxos.aliases import with_aliases

# The timeout for the nodes' reports. A node that is down never responds.
_REPORT_SECONDS = 1.0


@click.command(cls=CheckedCommand)
@client_options(timeout=5.0)
def health(*, cluster: Cluster, timeout: float, as_json: bool) -> int:
    """Check whether the cluster is healthy.

    Prints one line, and exits with 4 if the cluster is unhealthy. A healthy cluster serves a linearizable read, which
    requires a leader and a quorum, has no unfinished restore, and has one log on all nodes. Nothing is written. With
    -o json, prints the fields cluster, healthy, full, read_seconds and line.

    A cluster that has reached its quota is reported as full. It exits with 0, so that a probe does not take it out of
    service while keys have to be deleted.

    `redpaxos status` shows every node, and `redpaxos status --check` checks a single node.
    """
    from redpaxos.admin.health import Health
    from redpaxos.admin.overview import read_seconds

    is_healthy = False
    is_full = False
    seconds = None
    try:
        with cluster.connect() as client:
            try:
                seconds = read_seconds(client, timeout)
                line = f"a linearizable read took {seconds * 1000:.1f} ms"
            except NotDoneError as error:
                line = str(error)
            verdict = Health(client.status(timeout=min(timeout, _REPORT_SECONDS)))
        is_full = verdict.is_full
        is_healthy = seconds is not None and not (verdict.is_half_restored or verdict.log_conflict)
        # If the read failed although the reports show no fault, the read's error is the only explanation.
        if is_healthy or verdict.healthy:
            notes = (verdict.full_warning, line, *verdict.absences(), verdict.redundancy_warning())
            line = "; ".join(filter(None, notes))
        else:
            # The nodes' reports explain more than the read's error.
            line = verdict.line
    except NotDoneError as error:  # There is no connection to Redis.
        line = str(error)
    if as_json:
        print_json(
            {
                "cluster": cluster.name,
                "healthy": is_healthy,
                "well": is_healthy,
                "full": is_full,
                "read_seconds": seconds,
                "line": line,
            }
        )
    if not is_healthy:
        say(f"cluster {cluster.name} is not healthy: {line}")
    elif not as_json:
        print_line(f"cluster {cluster.name} is {'full' if is_full else 'healthy'}: {line}")
    return ExitCode.DONE if is_healthy else ExitCode.NOT_DONE


@click.command(cls=CheckedCommand)
@click.argument("urls", nargs=-1, metavar="[URL]...")
@env_option("--redis", type=Urls(), multiple=True, metavar="URL", help="Server to check if no URL argument is given.")
@credentials_options
@env_option(
    "--cluster",
    "cluster_name",
    default="",
    metavar="NAME",
    help="Also check the permissions for this cluster's channels.",
)
@env_option(
    "--name",
    "node_name",
    default="",
    metavar="NODE",
    help="Also check the permissions for this node's channels, not only a client's.",
)
@config_option
@output_option
def doctor(
    *, urls: tuple[str, ...], redis: tuple[str, ...], cluster_name: str, node_name: str, as_json: bool, **login: str
) -> int:
    """Check whether a Redis server is suitable for a cluster.

    Checks TLS, authentication, commands, latency, channel permissions, and the server's role and limits. Prints one
    line per check, with advice. Exits with 4 if a node could not use the server.

    Needs no running node, changes nothing, and is safe to run alongside a live cluster.
    """
    from redpaxos.admin.doctor import examine
    from redpaxos.channels.names import check_name
    from redpaxos.config import servers_in
    from redpaxos.transport.redis.urls import find_addresses

    if not (urls or redis):
        raise click.UsageError("specify the server to check, for example: redpaxos doctor redis://localhost:6379")
    cluster = check_name("cluster", cluster_name) if cluster_name else ""
    node = check_name("node", node_name) if node_name else ""
    failed = []
    for address in find_addresses(servers_in(login, urls or redis)):
        if not as_json:
            print_line(address.name)
        for finding in examine(address, cluster, node):
            if as_json:
                print_json({"server": address.name, **finding._asdict()})
            else:
                print_line(f"  {finding.verdict:<8} {finding.check:<12} {finding.text}")
            if finding.verdict == "failed":
                failed.append(f"{address.name} ({finding.check})")
    if failed:
        say(f"a node could not use {', '.join(failed)}")
    return ExitCode.NOT_DONE if failed else ExitCode.DONE


@click.command(cls=CheckedCommand)
@client_options(timeout=_REPORT_SECONDS)
def report(*, cluster: Cluster, timeout: float, as_json: bool) -> None:
    """Print versions, settings and status for a bug report.

    Omits secrets, passwords, the credentials command, and all keys and values. Includes server addresses and the names
    of the cluster, its nodes and its replicated classes.

    Nodes do not report their settings, so run this with a node's --config and environment. Changes nothing, and exits
    with 0 even if Redis or the cluster is down.
    """
    from redpaxos.admin.bug_report import changed_settings, server_findings, shown_options, versions
    from redpaxos.channels.names import check_name
    from redpaxos.config import read_options
    from redpaxos.transport.redis.urls import find_addresses

    check_name("cluster", cluster.name)
    servers = cluster.servers
    addresses = find_addresses(servers)
    options = read_options(cluster.config_file) | _options_of(cluster)
    settings = options.pop("settings")
    parts: dict[str, dict[str, Any]] = {
        "versions": versions(),
        "options": with_aliases(shown_options(options)),
        "settings": with_aliases(changed_settings(settings)),
        "servers": {address.name: server_findings(address, cluster.name, servers) for address in addresses},
    }
    status = _status(cluster, timeout)
    is_healthy = status.pop("healthy")
    # The alias keeps its position, for scripts that read the line after "status:".
    parts["status"] = {"well": is_healthy, **status, "healthy": is_healthy}
    if as_json:
        print_json(parts)
    else:
        _print_outline(parts)


def _options_of(cluster: Cluster) -> dict[str, Any]:
    """Return the cluster's connection options, with command-line overrides applied."""
    return {
        "cluster": cluster.name,
        "cluster_id": cluster.id,
        "redis": cluster.redis,
        "secret_file": cluster.secret_file,
        "second_secret_file": cluster.second_secret_file,
        "credentials_file": cluster.credentials_file,
        "credentials_command": cluster.credentials_command,
    }


def _status(cluster: Cluster, timeout: float) -> dict[str, Any]:
    """Return the state of the nodes, or the reason why they cannot be queried."""
    from redpaxos.admin.bug_report import cluster_status, redact_credentials_command
    from redpaxos.admin.members.waiting import waiting_stores

    try:
        with cluster.connect() as client:
            return cluster_status(client.status(timeout=timeout), waiting_stores(client))
    except NotDoneError as error:  # There is no connection to Redis.
        return {"healthy": False, "line": redact_credentials_command(str(error), cluster.servers)}


def _print_outline(parts: dict[str, Any], indent: str = "") -> None:
    """Print each name and value on a line, and indent nested sections."""
    import json

    for name, value in parts.items():
        if isinstance(value, dict) and value:
            print_line(f"{indent}{name}:")
            _print_outline(value, indent + "  ")
        else:
            text = value if isinstance(value, str) and value else json.dumps(value, ensure_ascii=False)
            print_line(f"{indent}{name}: {text}")
