"""Test how meshkit explain finds a code."""

import pytest

from meshkit.base.errors import UsageError
from meshkit.cli.explain import explain


@pytest.mark.parametrize("text", ["PACKET_LOSS", "packet-loss", "PacketLoss", "packet_loss:"])
def test_code_ignores_case_and_separators(capsys, text):
    explain([text])
    assert capsys.readouterr().out.startswith("packet_loss")


@pytest.mark.parametrize(
    ("text", "hint"), [("PAKCET_LOS", "use packet_loss"), ("packet", "packet_loss"), ("_", "list all codes")]
)
def test_unknown_code_gets_similar_one(text, hint):
    with pytest.raises(UsageError) as raised:
        explain([text])
    assert hint in raised.value.hint
