"""Collect, redact and write a support bundle."""

from __future__ import annotations

from pathlib import Path

from meshkit.base.events import Message
from meshkit.diagnosis.support import bundle_collection
from meshkit.diagnosis.support.bundle_content import File
from meshkit.mesh.federation.context import Context
from meshkit.report.support_output import create_index, create_reports


def write(context: Context, since_s: float, file: Path | None) -> Path:
    """Write the archive, and return its path. The default name contains the federation and the time."""
    redact, unlisted = bundle_collection.create_redactor(context)
    bundle = bundle_collection.gather_bundle(context, since_s, unlisted)
    files = [File(each.path, each.title, redact.clean(each.text)) for each in (*create_reports(bundle), *bundle.files)]
    index = redact.clean(create_index(bundle, files, redact.counts))
    target = file or Path(f"meshkit-support-{bundle.federation}-{bundle.made_at:%Y%m%d-%H%M%S}.tar.gz")
    size = bundle_collection.write_archive(target, [File("index.html", "this page", index), *files], bundle.made_at)
    for gap in bundle.gaps:
        context.observe(Message(f"missing: {gap.place}: {gap.why}"))
    text = (
        f"wrote {len(files) + 1} files ({size / 1e6:.1f} MB) and redacted secrets in {redact.counts.total():,} places"
    )
    context.observe(Message(text))
    return target
