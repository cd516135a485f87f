// The navigation, with the state of the cluster, the role, the theme and the logout.

import { Icon, type IconName } from "../parts/Icon";
import { useCluster, useSession } from "../state/context";
import { logOut } from "../state/login";
import { href } from "../state/route";
import { useStore } from "../state/store";
import { theme, toggleTheme } from "../state/theme";
import { nodeName } from "../text/format";

export interface PageLink {
  /** The name of the page in its address, and of its icon. */
  name: IconName;
  title: string;
}

const STATUS_WORDS = { ok: "Healthy", warning: "Needs attention", critical: "Critical" };

function Pulse() {
  const { data, error } = useCluster();
  if (!data) return null;
  return (
    <a class={`pulse ${error ? "critical" : data.status}`} href={href("overview")}>
      <span class="dot" />
      {error ? "No answer" : STATUS_WORDS[data.status]}
    </a>
  );
}

export function Sidebar({ pages, current }: { pages: PageLink[]; current: string }) {
  const { role, node, version } = useSession();
  const other = useStore(theme) === "light" ? "dark" : "light";
  return (
    <header class="sidebar">
      <a class="brand" href={href("overview")}>
        <img src="icon.svg" alt="" width={28} height={28} /> Pontoon
      </a>
      <nav aria-label="Pages">
        {pages.map(({ name, title }) => (
          <a key={name} href={href(name)} aria-current={name === current && "page"}>
            <Icon name={name} /> {title}
          </a>
        ))}
      </nav>
      <Pulse />
      <div class="account">
        <p>
          <strong>{role}</strong>
          <span>on {nodeName(node)}</span>
        </p>
        <button
          type="button"
          aria-label={`Use the ${other} theme`}
          title={`Use the ${other} theme`}
          onClick={toggleTheme}
        >
          <Icon name={other === "dark" ? "moon" : "sun"} />
        </button>
        <button type="button" aria-label="Log out" title="Log out" onClick={logOut}>
          <Icon name="leave" />
        </button>
      </div>
      <p class="version">
        {version} · <a href="licenses.txt">Licences</a>
      </p>
    </header>
  );
}
