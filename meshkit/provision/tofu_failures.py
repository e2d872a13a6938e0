"""Convert the errors of OpenTofu and the clouds to one line with a hint.

The clouds don't specify these texts, and the tests have samples. An unknown error is shown as it is.
"""

from __future__ import annotations

import re
import shlex
import textwrap

from meshkit.base.errors import MeshkitError
from meshkit.base.redaction import redact
from meshkit.provision.clouds import CLOUDS
from meshkit.provision.cluster_records import Record
from meshkit.provision.tofu import INSTALL, PASSPHRASE, Transcript

MAX_QUOTE = 300
"""AWS and Azure name a missing permission only after a long name of the user."""

MAX_ERRORS = 5

BUSY = re.compile(
    r"not in (an )?ACTIVE|currently (has (an )?update|being created)|in (CREATING|UPDATING) state"
    r"|incompatible operation|operation.{0,80}in.progress|in.progress.{0,80}operation|OperationInProgress"
    r"|resourceNotReady",
    re.IGNORECASE,
)
"""Errors of a cloud that is still working on an earlier request."""

DISABLED = r"API has not been used in project"
UNREGISTERED = r"MissingSubscriptionRegistration"
DENIED = r"AccessDenied|UnauthorizedOperation|AuthorizationFailed|Required .{1,80} permission"
REFUSED = re.compile(f"{DISABLED}|{UNREGISTERED}|{DENIED}")
"""Errors of a service that the login can't use."""

CLOSED_REGION = r"RequestDisallowedByAzure"
"""https://learn.microsoft.com/azure/azure-resource-manager/troubleshooting/error-region-access-policy"""

BLOCKED = r"DependencyViolation|InUseSubnetCannotBeDeleted|is already being used by|still contains Resources"
BLOCKERS = {
    "aws": (
        "network interfaces, load balancers and security groups",
        "aws ec2 describe-network-interfaces --region {region} --filters Name={key},Values={network}",
    ),
    "azure": (
        "resources that you added to the cluster's resource group or subnet",
        "az resource list --subscription {account} --resource-group {name} --output table",
    ),
    "gcp": (
        "network endpoint groups, load balancers and firewall rules",
        "gcloud compute network-endpoint-groups list --project {account} --filter network~{name}",
    ),
}
"""What often remains in a cluster's network, and a command that lists the most common kind.

Sources: terraform-aws-modules/terraform-aws-eks#2004 and hashicorp/terraform-provider-google#7637.
"""

ENCRYPTED = re.compile(r"decryption failed|is encrypted|encrypted payload")
"""Errors for a wrong passphrase. Their texts are not quoted, because they advise a migration of the state."""

CAUSES = (
    (
        (
            r"failed to refresh cached credentials|No valid credential sources|ExpiredToken|InvalidClientTokenId"
            r"|az login|could not configure AzureCli|invalid_rapt|invalid_grant|could not find default credentials"
            r"|AADSTS\d+|invalid authentication credentials"
        ),
        "the login is missing or has expired",
        "log in again: LOGIN",
    ),
    (
        r"account ID not allowed",
        "the login belongs to another account than the cluster",
        "select the cluster's account: export AWS_PROFILE=NAME",
    ),
    (
        r"project: required field is not set|subscription ID could not be determined",
        "no project or subscription is selected",
        "set the datacenter's key account to its ID",
    ),
    (
        (
            r"\b(?!Request|\w*[Rr]ate)\w+LimitExceeded|\w*InsufficientVCPUQuota|QuotaExceeded"
            r"|Insufficient \w+ quota|Quota '\w+' ex|exceeding (approved|quota limits)"
        ),
        "a quota of the account is too low",
        "request a higher quota in the cloud's console, or use fewer nodes or another size",
    ),
    (
        r"InvalidLoadBalancerProfileAllocatedOutboundPorts",
        "the outbound address has too few ports for all nodes",
        "shrink the cluster in steps, to 16 and then to 8 nodes, because smaller clusters get more ports for each node",
    ),
    (
        CLOSED_REGION,
        "the region is closed to this subscription",
        "set the datacenter's key region to another region",
    ),
    (
        r"Unknown region|was not found in the list of supported Azure Locations",
        "the cloud doesn't offer this region",
        "correct the datacenter's key region",
    ),
    (
        r"not eligible for Free Tier",
        "the account's free plan doesn't allow this size",
        "set size to m7i-flex.large",
    ),
    (
        (
            r"not allowed in your subscription|SkuNotAvailable|InvalidInstanceType|InsufficientInstanceCapacity"
            r"|AvailabilityZoneNotSupported|ZONE_RESOURCE_POOL_EXHAUSTED|GCE_STOCKOUT"
            r"|(Invalid|unsupported) machine type"
        ),
        "the node size is unavailable",
        "choose another size, or other zones",
    ),
    (
        UNREGISTERED,
        "the subscription isn't registered for a service",
        "register the service: az provider register --namespace Microsoft.ContainerService",
    ),
    (
        DISABLED,
        "an API of the project is disabled",
        "enable the APIs: gcloud services enable compute.googleapis.com container.googleapis.com",
    ),
    (
        DENIED,
        "the login lacks a permission",
        "ask an administrator of the account for this permission",
    ),
    (
        BLOCKED,
        "resources that meshkit didn't create prevent the deletion",
        "delete the load balancers, firewall rules and machines in the cluster's network, then run the command again",
    ),
    (
        r"access entry resource is already in use",
        "an entry of admins already has access to the cluster",
        "run the command again to import its access entry",
    ),
    (r"Unsupported \w+ Core version|flag provided but not defined", "the program is too old", INSTALL),
    (
        r"Failed to (query available|resolve) provider|Failed to install provider",
        "can't download the cloud's provider",
        "check your proxy, or configure a mirror in the file that TF_CLI_CONFIG_FILE names",
    ),
)
"""Patterns of common errors, with their messages and hints. The first match applies."""


def advise_on_blockers(done: Transcript, record: Record) -> str:
    """Return a hint that finds the resources that block a cluster's deletion, or an empty string for other errors."""
    if not re.search(BLOCKED, done.problem):
        return ""
    spec = record.spec
    kinds, template = BLOCKERS[spec.cloud]
    networks = sorted(set(re.findall(r"\bvpc-[0-9a-f]+", done.problem)))
    subnets = sorted(set(re.findall(r"\bsubnet-[0-9a-f]+", done.problem)))
    command = template.format(
        region=spec.region,
        account=spec.account,
        name=record.cloud_name,
        key="subnet-id" if subnets and not networks else "vpc-id",
        network=",".join(networks or subnets) or "'*'",
    )
    return f"delete the remaining {kinds}, then run the command again. To find them, start with: {command}"


def check(done: Transcript, cloud: str = "") -> Transcript:
    """Return the transcript of a successful command, or raise the command's error."""
    if not done.code:
        return done
    if done.lock:
        unlock = shlex.join([done.program, f"-chdir={done.log.parent}", "force-unlock", done.lock[0]])
        hint = f"wait until that run ends. If it was killed, release the lock: {unlock}"
        raise MeshkitError(f"a run of {done.lock[1]} has locked the state", hint=hint, scope=done.scope)
    if ENCRYPTED.search(done.problem):
        hint = f"set {PASSPHRASE} to the passphrase of the earlier runs"
        raise MeshkitError("can't decrypt the state", hint=hint, scope=done.scope)
    for pattern, text, hint in CAUSES:
        if found := re.search(f"(?:{pattern}).*", done.problem):
            login = CLOUDS[cloud].login if cloud else "use the login command of the back end's cloud"
            quote = textwrap.shorten(redact(found[0]), MAX_QUOTE, placeholder=" ...")
            raise MeshkitError(f"{text} ({quote})", hint=hint.replace("LOGIN", login), scope=done.scope)
    first, *others = (textwrap.shorten(redact(line), 2 * MAX_QUOTE) for line in done.problem.splitlines()[:MAX_ERRORS])
    hint = f"correct the cause and run the command again. To read the whole log: less {shlex.quote(str(done.log))}"
    raise MeshkitError(f"{done.program} failed: {first}", hint=hint, detail="\n".join(others), scope=done.scope)
