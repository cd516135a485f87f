// Starts the console: the login page, or the shell with the page that the address names.

import { render } from "preact";
import { Empty, Loading } from "./parts/states";
import { LoginPage } from "./shell/LoginPage";
import { Shell } from "./shell/Shell";
import { login, refreshSession, startLogin } from "./state/login";
import { useStore } from "./state/store";
import { followTheme } from "./state/theme";
import { sentence } from "./text/format";

function Console() {
  const current = useStore(login);
  if (current.state === "in") return <Shell session={current.session} />;
  if (current.state === "out") return <LoginPage notice={current.notice} error={current.error} />;
  return (
    <main class="entrance">
      {current.state === "checking" ? (
        <Loading />
      ) : (
        <Empty icon="warning" title={sentence(current.error.message)}>
          <p>{current.error.body.hint}</p>
          <button type="button" onClick={refreshSession}>
            Try again
          </button>
        </Empty>
      )}
    </main>
  );
}

followTheme();
startLogin();
render(<Console />, document.getElementById("console") ?? document.body);
