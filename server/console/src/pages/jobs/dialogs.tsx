// The forms that take a backup, keep a schedule and restore. A location may hold keys, so the browser stores none.

import { useState } from "preact/hooks";
import { execute } from "../../api/sql";
import { FormDialog } from "../../parts/Dialog";
import { Checkbox, Choice, Field } from "../../parts/fields";
import { Notice } from "../../parts/states";
import { useSession } from "../../state/context";
import { identifier, literal } from "../../text/sql";

/** The statement checks the location before the job begins. */
const START_TIMEOUT_MS = 60_000;

export interface BackupDialogProps {
  /** The folder of the last backup, or nothing. */
  folder: string;
  onDone: () => void;
}

/** The clause WITH for the options that have a value. */
function options(given: Record<string, string | boolean>): string {
  const listed = Object.entries(given).filter(([, value]) => value);
  const text = listed.map(([name, value]) => `${name} = ${typeof value === "string" ? literal(value) : value}`);
  return text.length ? `WITH (${text.join(", ")})` : "";
}

function useLocation(folder: string, passphraseHint: string) {
  const [location, setLocation] = useState(folder);
  const [passphrase, setPassphrase] = useState("");
  const fields = (
    <>
      <Field
        label="Location"
        value={location}
        onChange={setLocation}
        required
        autocomplete="off"
        hint="A folder on the nodes, such as /mnt/backups, or s3://bucket/prefix?endpoint=…"
      />
      <Field
        label="Passphrase"
        type="password"
        value={passphrase}
        onChange={setPassphrase}
        autocomplete="new-password"
        hint={passphraseHint}
      />
    </>
  );
  return { location: literal(location.trim()), passphrase, fields };
}

/** Takes one backup, or with `isSchedule` keeps taking them. */
export function BackupDialog({ folder, onDone, isSchedule }: BackupDialogProps & { isSchedule?: boolean }) {
  const { databases } = useSession();
  const hint = "Optional. It encrypts the files, and nothing can be restored without it.";
  const { location, passphrase, fields } = useLocation(folder, hint);
  const [database, setDatabase] = useState("");
  const [incremental, setIncremental] = useState(false);
  const [fullEvery, setFullEvery] = useState("1 day");
  const [keep, setKeep] = useState("7 days");
  const start = async () => {
    const backup = `BACKUP ${database && `DATABASE ${identifier(database)}`} TO ${location}`;
    const sql = isSchedule
      ? `SCHEDULE ${backup} ${options({ passphrase, full_every: fullEvery, keep })}`
      : `${backup} ${options({ passphrase, incremental, detached: true })}`;
    await execute(sql, { timeoutMs: START_TIMEOUT_MS }).finally(onDone);
    return isSchedule ? "the schedule is set" : "the backup has begun";
  };
  return (
    <FormDialog
      title={isSchedule ? "Schedule backups" : "Back up now"}
      verb={isSchedule ? "Schedule" : "Back up"}
      action={start}
    >
      <Choice
        label="Contents"
        value={database}
        choices={[["", "The whole cluster"], ...databases.map((name) => [name, `The database ${name}`] as const)]}
        onChange={setDatabase}
      />
      {fields}
      {isSchedule ? (
        <>
          <div class="pair">
            <Field label="A full backup every" value={fullEvery} onChange={setFullEvery} required />
            <Field label="Keep for" value={keep} onChange={setKeep} required />
          </div>
          <p class="note">Changes are recorded every few seconds. Backups older than they are kept for are deleted.</p>
        </>
      ) : (
        <Checkbox label="Only the changes since the last backup" value={incremental} onChange={setIncremental} />
      )}
    </FormDialog>
  );
}

const SCOPES = [
  ["DATABASE", "A database"],
  ["TABLE", "A table"],
  ["", "Everything, into a new cluster"],
] as const;

export function RestoreDialog({ folder, onDone }: BackupDialogProps) {
  const session = useSession();
  const { location, passphrase, fields } = useLocation(folder, "Only if the backup is encrypted.");
  const [scope, setScope] = useState("DATABASE");
  const [database, setDatabase] = useState(session.database);
  const [schema, setSchema] = useState("public");
  const [table, setTable] = useState("");
  const [newName, setNewName] = useState("");
  const [moment, setMoment] = useState("");
  const [series, setSeries] = useState("");
  const start = async () => {
    const source = (scope === "TABLE" ? [database, schema, table] : [database]).map(identifier).join(".");
    const objects = scope && `${scope} ${source} ${newName && `AS ${identifier(newName)}`}`;
    const at = moment.trim() && `AT ${literal(moment.trim())}`;
    const sql = `RESTORE ${objects} FROM ${location} ${at} ${options({ passphrase, series: series.trim(), detached: true })}`;
    // A table goes into the database of the session.
    const target = scope === "TABLE" && session.databases.includes(database) ? database : undefined;
    await execute(sql, { database: target, timeoutMs: START_TIMEOUT_MS }).finally(onDone);
    return "the restore has begun";
  };
  return (
    <FormDialog title="Restore" verb="Restore" isDestructive={scope === ""} action={start}>
      <Choice label="Contents" value={scope} choices={[...SCOPES]} onChange={setScope} />
      {scope === "TABLE" && (
        <div class="pair">
          <Field label="Schema" value={schema} onChange={setSchema} required />
          <Field label="Table" value={table} onChange={setTable} required />
        </div>
      )}
      {scope === "" ? (
        <Notice tone="warning">
          This replaces the passwords and attributes of roles, the host rules and the settings with those of the backup.
          It may end this login.
        </Notice>
      ) : (
        <div class="pair">
          <Field label="Database" value={database} onChange={setDatabase} required />
          <Field label="New name" value={newName} onChange={setNewName} placeholder="the same" />
        </div>
      )}
      {fields}
      <Field
        label="Moment"
        value={moment}
        onChange={setMoment}
        placeholder="the latest"
        hint="Such as -10 minutes, or 2026-01-31 12:00+00. A restore never replaces rows."
      />
      <Field
        label="Series"
        value={series}
        onChange={setSeries}
        placeholder="the only one"
        hint="Needed if several clusters, or copies of one, have backed up there. The error lists them."
      />
    </FormDialog>
  );
}
