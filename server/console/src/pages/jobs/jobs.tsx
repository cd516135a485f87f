// Reads the jobs, and pauses, resumes or cancels one.

import { asApiError } from "../../api/client";
import { execute, select } from "../../api/sql";
import { FormDialog, openDialog } from "../../parts/Dialog";
import { Badge, type Tone } from "../../parts/layout";
import { announce } from "../../parts/Toast";
import { sentence } from "../../text/format";

export const SCHEDULE = "backup schedule";

export interface Job {
  id: string;
  kind: string;
  description: string;
  owner: string | null;
  state: string;
  progress: string | null;
  status: string | null;
  error: string | null;
  created_ms: string;
  finished_ms: string | null;
}

const TONES: Record<string, Tone> = {
  running: "info",
  paused: "warning",
  reverting: "warning",
  succeeded: "ok",
  failed: "critical",
};

/** The unfinished jobs, and then the newest. */
export function listJobs(signal: AbortSignal): Promise<Job[]> {
  return select(
    `SELECT job_id AS id, kind, description, owner, state, progress, status, error,
       extract(epoch FROM created) * 1000 AS created_ms, extract(epoch FROM finished) * 1000 AS finished_ms
     FROM pontoon_internal.jobs ORDER BY finished IS NOT NULL, created DESC LIMIT 500`,
    { signal },
  );
}

export function JobState({ job: { state } }: { job: Job }) {
  return <Badge tone={TONES[state] ?? "neutral"}>{state}</Badge>;
}

export function JobButtons({ job, onDone }: { job: Job; onDone: () => void }) {
  if (job.state !== "running" && job.state !== "paused") return null;
  const control = (verb: string) => execute(`${verb.toUpperCase()} JOB ${BigInt(job.id)}`).finally(onDone);
  const toggle = job.state === "running" ? "Pause" : "Resume";
  const isSchedule = job.kind === SCHEDULE;
  const verb = isSchedule ? "End the schedule" : "Cancel the job";
  const cancel = () =>
    openDialog(
      <FormDialog title={`${verb}?`} verb={verb} isDestructive action={async () => void (await control("Cancel"))}>
        <p>{sentence(job.description)}</p>
        <p>{isSchedule ? "No further changes are backed up. The files remain." : "It removes what it has made."}</p>
      </FormDialog>,
    );
  return (
    <div class="actions">
      <button
        type="button"
        class="small"
        onClick={() => control(toggle).catch((error) => announce(asApiError(error).message, "critical"))}
      >
        {toggle}
      </button>
      {job.kind !== "removal" && (
        <button type="button" class="small" onClick={cancel}>
          {isSchedule ? "End" : "Cancel"}
        </button>
      )}
    </div>
  );
}
