"""Define the keys under ``rollout`` in app.yaml."""

from __future__ import annotations

from typing import Annotated, Literal

from pydantic import AfterValidator, BeforeValidator, Field

from meshkit.base.config.schema_base import SchemaModel, convert_null, create_validation_error
from meshkit.deploy.field_types import Clusters, Seconds, Text

OnFailure = Literal["stop", "rollback", "continue"]
DEFAULT_ERROR_CEILING = 0.1


def _parse_percent(value: object) -> float:
    if not str(value).endswith("%"):
        raise ValueError(value)
    return float(str(value)[:-1]) / 100


def _check_steps(steps: list[int]) -> list[int]:
    if steps != sorted(set(steps)):
        raise create_validation_error("each step must be higher than the one before it, as in [10, 50, 100]")
    return steps


class Gate(SchemaModel):
    """What real requests must show at each step."""

    duration_s: Seconds = Field(20.0, alias="duration")
    timeout_s: Seconds = Field(120.0, alias="timeout")
    min_requests: int = Field(50, ge=1, alias="minRequests", description="a number of at least 1")
    max_error_increase: Annotated[float, BeforeValidator(_parse_percent)] = Field(
        0.01, ge=0, le=1, alias="maxErrorIncrease", description="a percentage such as 1%"
    )
    max_error_share: Annotated[float | None, BeforeValidator(_parse_percent)] = Field(
        None, ge=0, le=1, alias="maxErrorShare", description="a percentage such as 10%"
    )
    max_latency_factor: float = Field(1.5, ge=1, alias="maxLatencyFactor", description="a number of at least 1")
    latency_margin_s: Seconds = Field(0.02, alias="latencyMargin")
    max_latency_s: Seconds | None = Field(None, alias="maxLatency", description="a duration such as 500ms")

    def get_error_ceiling(self) -> float:
        """Return the highest share of errors that can pass. The default never undercuts ``maxErrorIncrease``."""
        if self.max_error_share is None:
            return max(DEFAULT_ERROR_CEILING, self.max_error_increase)
        return self.max_error_share


class Strategy(SchemaModel):
    """The order of a rollout, and how it moves traffic."""

    waves: list[Clusters] = Field([], description="lists of clusters or tags, such as [[aks], [env=prod], ['*']]")
    canary: Text = Field("", description="the name of a cluster")
    parallel: int = Field(1, ge=1, description="a number of at least 1")
    on_failure: OnFailure | None = Field(None, alias="onFailure", description="stop, rollback or continue")
    blue_green: bool = Field(default=False, alias="blueGreen", description="true or false")
    steps: Annotated[list[Annotated[int, Field(ge=1, le=100)]], AfterValidator(_check_steps)] = Field(
        [10, 50, 100], description="rising percentages, such as [10, 50, 100]"
    )
    drain_timeout_s: Seconds = Field(30.0, alias="drainTimeout")
    gate: Annotated[Gate, BeforeValidator(convert_null)] = Field(Gate.model_validate({}), description="a mapping")
