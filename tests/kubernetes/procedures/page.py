"""The code blocks of docs/kubernetes.md. The test runs them, so it cannot differ from the page."""

import re
import textwrap
from pathlib import Path

import network
from checks import require

# The page about upgrades has the relocation of a member.
TEXT = Path("docs/kubernetes.md").read_text() + Path("docs/upgrades.md").read_text()


def block(part: str) -> str:
    """Returns the only code block that contains `part`, with the addresses of the test."""
    blocks = re.findall(r"^ *```\w+\n(.*?)^ *```$", TEXT, re.MULTILINE | re.DOTALL)
    found = [text for text in blocks if part in text]
    require(len(found) == 1, f"the pages have {len(found)} code blocks with {part!r}")
    return textwrap.dedent(found[0]).replace("10.0.0.", f"{network.SUBNET}.")


def quoted(start: str) -> str:
    """Returns the first code within a sentence that begins with `start`."""
    found = re.findall(rf"`({re.escape(start)}[^`]*)`", TEXT)
    require(bool(found), f"the pages do not quote {start!r}")
    return str(found[0])
