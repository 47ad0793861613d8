"""Creates, changes, moves and removes a grain with the generated Python client."""

import os
import ssl
from io import BytesIO

from scrap_api import AuthenticatedClient, Client
from scrap_api.api.grains import create, delete, exec_, get, list_, migrate, put, restore, snapshot
from scrap_api.api.nodes import list_nodes
from scrap_api.api.secrets import put_secret
from scrap_api.models import (
    ExecBody,
    GrainManifest,
    GrainManifestApiVersion,
    GrainManifestKind,
    GrainSpec,
    GrainView,
    Metadata,
    MigrateBody,
    OperationView,
    Problem,
    RestoreBody,
    SecretView,
    SnapshotBody,
)
from scrap_api.types import File

NAME = "python"
URL = os.environ["SCRAP_URL"]
AUTHORITY = ssl.create_default_context(cafile=os.environ["SCRAP_AUTHORITY"])
client = AuthenticatedClient(URL, token=os.environ["SCRAP_TOKEN"], verify_ssl=AUTHORITY)


def expect(kind, answer):
    """Returns an answer that has the expected type."""
    assert isinstance(answer, kind), answer
    return answer


def check_finished(answer):
    operation = expect(OperationView, answer)
    assert operation.state == "succeeded", operation


assert expect(Problem, list_.sync(client=Client(URL, verify_ssl=AUTHORITY))).code == "who-are-you"

expect(SecretView, put_secret.sync(NAME, client=client, body=File(BytesIO(b"value"))))
manifest = GrainManifest(
    api_version=GrainManifestApiVersion.SCRAPV1,
    kind=GrainManifestKind.GRAIN,
    metadata=Metadata(name=NAME),
    spec=GrainSpec(command=["sleep", "infinity"], secrets=[NAME]),
)
check_finished(create.sync(client=client, body=manifest, wait="60s"))

grain = expect(GrainView, get.sync(NAME, client=client))
grain.spec.protect = "relaxed"
changed = expect(GrainView, put.sync(NAME, client=client, body=grain))
assert changed.spec.protect == "relaxed", changed
assert expect(Problem, put.sync(NAME, client=client, body=grain)).code == "changed"

output = expect(File, exec_.sync(NAME, client=client, body=ExecBody(command=["echo", "hello"])))
assert b"hello\n" in output.payload.read()

check_finished(snapshot.sync(NAME, client=client, body=SnapshotBody(name="first"), wait="60s"))
check_finished(restore.sync(NAME, client=client, body=RestoreBody(snapshot="first"), wait="60s"))

owner = expect(GrainView, get.sync(NAME, client=client)).status.node
nodes = expect(list, list_nodes.sync(client=client))
other = next(node.metadata.name for node in nodes if node.metadata.name != owner)
check_finished(migrate.sync(NAME, client=client, body=MigrateBody(to=other), wait="60s"))
assert expect(GrainView, get.sync(NAME, client=client)).status.node == other

assert delete.sync_detailed(NAME, client=client, purge=True, force=True).status_code == 204
assert expect(Problem, get.sync(NAME, client=client)).code == "not-found"
