// Builds a hold's new metadata. The progress report is the one entry that is dropped when there is no room.

export type Metadata = Record<string, string>;

const MAX_BYTES = 4096;

/** Returns the metadata with a report as its progress entry, or without that entry if the text is empty or does not fit. */
export function withReport(metadata: Metadata, text = ""): Metadata {
  const changed: Metadata = { ...metadata, progress: text };
  if (text === "" || Buffer.byteLength(Object.entries(changed).flat().join("")) > MAX_BYTES) delete changed.progress;
  return changed;
}

/** Returns the old metadata with some entries changed. */
export function merged(old: Metadata, entries: Metadata): Metadata {
  return withReport({ ...old, ...entries }, old.progress);
}

/** Returns the caller's new metadata, with the report from the old unless it has a progress entry of its own. */
export function replaced(old: Metadata, metadata: Metadata): Metadata {
  return Object.hasOwn(metadata, "progress") ? metadata : withReport(metadata, old.progress);
}
