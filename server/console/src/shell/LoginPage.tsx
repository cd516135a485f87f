// The login by a role's password. It also names the command that prints a one-time link.

import { useEffect, useState } from "preact/hooks";
import { type ApiError, asApiError } from "../api/client";
import { Field } from "../parts/fields";
import { ErrorNotice, Notice } from "../parts/states";
import { logIn } from "../state/login";

export function LoginPage(props: { notice?: string; error?: ApiError }) {
  const [role, setRole] = useState("");
  const [password, setPassword] = useState("");
  const [failure, setFailure] = useState<ApiError>();
  const [isBusy, setBusy] = useState(false);
  useEffect(() => {
    document.title = "Log in · Pontoon";
    document.querySelector("input")?.focus();
  }, []);
  const submit = async (event: Event) => {
    event.preventDefault();
    if (isBusy) return;
    setBusy(true);
    await logIn({ role, password }).catch((error) => setFailure(asApiError(error)));
    setBusy(false);
  };
  const error = failure ?? props.error;
  return (
    <main class="entrance">
      <form class="card stack login" onSubmit={submit}>
        <h1 class="brand">
          <img src="icon.svg" alt="" width={36} height={36} /> Pontoon
        </h1>
        {props.notice && !error && <Notice tone="info">{props.notice}</Notice>}
        <Field label="Role" value={role} onChange={setRole} autocomplete="username" required />
        <Field
          label="Password"
          type="password"
          value={password}
          onChange={setPassword}
          autocomplete="current-password"
          required
        />
        {error && <ErrorNotice error={{ code: "", message: error.message }} />}
        <button class="primary" aria-disabled={isBusy}>
          {isBusy && <span class="spinner" />} Log in
        </button>
        <p class="note">
          No password, or no majority? On the machine of this node, <code>pontoon console --data-dir DIR</code> prints a
          link that logs in once.
        </p>
      </form>
    </main>
  );
}
