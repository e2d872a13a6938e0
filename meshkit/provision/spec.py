"""Define the keys of mesh.yaml that describe a cluster and the location of the state."""

from __future__ import annotations

import re
from typing import Annotated, ClassVar, Literal

from pydantic import BeforeValidator, Field

from meshkit.base.config.schema_base import SchemaModel, convert_null

MAX_NODES = 100


def _convert_version(value: object) -> object:
    """Accept 1.35 without quotes. YAML reads 1.40 as 1.4, which stays an error."""
    return str(value) if isinstance(value, float) and re.fullmatch(r"1\.\d\d", str(value)) else value


Word = Annotated[str, BeforeValidator(lambda value: str(value) if type(value) is int else value), Field(max_length=256)]
ExtraNodes = Annotated[int, Field(ge=0, le=MAX_NODES, description=f"a whole number from 0 to {MAX_NODES}")]


class ClusterSpec(SchemaModel):
    """The settings of a cluster that ``meshkit up`` creates."""

    cloud: Literal["", "aws", "azure", "gcp", "lab"] = Field("", description="aws, azure, gcp or lab")
    region: Word = Field("", description="a region of the cloud")
    account: Word = Field("", description="an AWS account ID, Azure subscription ID or Google project ID")
    zones: list[Word] = Field([], max_length=3, description="a list of up to 3 zones")
    version: Annotated[str, BeforeValidator(_convert_version)] = Field(
        "", pattern=r"^(1\.[0-9]{2})?$", description='a Kubernetes version such as "1.35"'
    )
    size: Word = Field("", description="a machine size of the cloud")
    nodes: int = Field(3, ge=1, le=MAX_NODES, description=f"a whole number from 1 to {MAX_NODES}")
    spot_nodes: ExtraNodes = Field(0, alias="spotNodes")
    gpu_nodes: ExtraNodes = Field(0, alias="gpuNodes")
    gpu_size: Word = Field("", alias="gpuSize", description="a machine size with GPUs")
    network: Word = Field("", description="a private CIDR from /16 to /18")
    subnets: list[Word] = Field([], max_length=16, description="a list of up to 16 subnet IDs")
    allowed_ranges: list[Word] = Field([], alias="allowedRanges", max_length=38, description="a list of up to 38 CIDRs")
    admins: list[Word] = Field([], max_length=50, description="a list of up to 50 IAM ARNs or Entra object IDs")
    tags: Annotated[dict[Word, Word], BeforeValidator(convert_null)] = Field(
        {}, max_length=40, description="a mapping of up to 40 names to strings"
    )

    def extract(self) -> ClusterSpec:
        """Return only the cluster's settings, without the keys that a subclass adds."""
        return ClusterSpec.model_validate(self.model_dump(include=set(ClusterSpec.model_fields), by_alias=True))


class Backend(SchemaModel):
    """The location of OpenTofu's state."""

    expected: ClassVar[str] = "a mapping with the keys backend and config"

    backend: Literal["s3", "azurerm", "gcs"] = Field(description="s3, azurerm or gcs")
    config: dict[str, object] = Field(description="a mapping of the back end's settings")

    @property
    def path_key(self) -> str:
        """Return the setting that names a state within the bucket."""
        return "prefix" if self.backend == "gcs" else "key"

    @property
    def required(self) -> tuple[str, ...]:
        """Return the settings that name the bucket."""
        return ("storage_account_name", "container_name") if self.backend == "azurerm" else ("bucket",)

    @property
    def location(self) -> str:
        """Return a text that changes only if the back end refers to other states."""
        return f"{self.backend}://" + "/".join((*(str(self.config[key]) for key in self.required), self._prefix))

    def create_block(self, path: str) -> dict[str, object]:
        """Return the ``backend`` block for one of the states."""
        locking = {"use_lockfile": True} if self.backend == "s3" else {}
        return {self.backend: {**locking, **self.config, self.path_key: f"{self._prefix}/{path}"}}

    @property
    def _prefix(self) -> str:
        return str(self.config.get(self.path_key) or "").strip("/") or "meshkit"
