// Decides what the user needs first: a cluster, shares, a sign-in, or nothing.

import { type ComponentChildren, render } from "preact";
import { useEffect, useState } from "preact/hooks";
import { bare, isSignedIn, restoreSession, session, signOut } from "./api";
import { Card, PageHead } from "./components/layout";
import { Messages } from "./components/messages";
import { time } from "./format";
import { useLoaded } from "./hooks";
import { currentLocation, go } from "./location";
import { namespaces } from "./namespace";
import { Initialize, type NewCluster, Shares } from "./pages/initialize";
import { BACK, SignIn } from "./pages/sign-in";
import { Sites, useReplication } from "./pages/sites";
import { type SealStatus, Unseal } from "./pages/unseal";
import { Brand, Shell } from "./shell";
import "./styles/base.css";
import "./styles/layout.css";
import "./styles/controls.css";
import "./styles/data.css";

function App() {
  const [signedIn, setSignedIn] = useState(isSignedIn);
  const [ended, setEnded] = useState(false);
  const [visit, setVisit] = useState(0);
  const [newCluster, setNewCluster] = useState<NewCluster>();
  const readStatus = () => bare<SealStatus>("GET", "sys/seal-status", undefined, { timeout: 5000 });
  const status = useLoaded("seal", readStatus, 3000);
  const replication = useReplication();
  useEffect(() => {
    const end = () => setEnded(true);
    session.addEventListener("ended", end);
    return () => session.removeEventListener("ended", end);
  }, []);
  const leave = () => {
    signOut();
    setSignedIn(false);
    setEnded(false);
    // The next user must not begin where this one was.
    go("", { namespace: namespaces.token });
  };
  const enter = (isSameOwner: boolean) => {
    // Another user must not see the secrets that the pages have loaded. Each token has a cubbyhole of its own.
    if (ended && (!isSameOwner || currentLocation().path.startsWith("cubbyhole/"))) {
      setVisit(visit + 1);
      go("", { namespace: namespaces.token });
    }
    // A token works only in its own namespace and below it.
    if (!currentLocation().namespace.startsWith(namespaces.token)) go("", { namespace: namespaces.token });
    setSignedIn(true);
    setEnded(false);
    session.dispatchEvent(new Event("renewed"));
  };
  const showShares = (cluster: NewCluster) => {
    setNewCluster(cluster);
    status.reload();
  };
  // A page that the user needs before the one in the address.
  const firstPage = (): ComponentChildren => {
    if (newCluster) return <Shares cluster={newCluster} onDone={() => setNewCluster(undefined)} />;
    if (!status.value) return <p class="quiet">{!status.error && "Loading…"}</p>;
    if (!status.value.initialized) return <Initialize status={status.value} onDone={showShares} />;
    if (status.value.sealed) return <Unseal status={status.value} onChange={status.reload} />;
    if (replication.value?.mode === "secondary") return <Sites status={replication} />;
    if (ended || !signedIn) return <SignIn hasEnded={ended} onDone={enter} onLeave={leave} />;
    return undefined;
  };
  const first = firstPage();
  const age = status.time ? `What you see is not current: its last answer was at ${time(status.time)}. ` : "";
  const notice = (
    <Messages
      error={status.error && new Error(`${status.error.message} ${age}This page tries again every few seconds.`)}
    />
  );
  return (
    <>
      {first && (
        <main class="entrance">
          <Brand />
          {notice}
          {first}
        </main>
      )}
      {/* The page stays in memory, with everything that the user has entered. */}
      {status.value && signedIn && (
        <div key={visit} hidden={Boolean(first)}>
          <Shell
            status={status.value}
            replication={replication}
            notice={!first && notice}
            onSealed={status.reload}
            onSignOut={leave}
          />
        </div>
      )}
    </>
  );
}

// The page to which an identity provider returns the user. The console waits for the login in another window.
function Back() {
  return (
    <main class="entrance">
      <Card>
        <PageHead title="Continue in the other window" about="You can close this window." />
      </Card>
    </main>
  );
}

const root = document.getElementById("app");
const query = new URLSearchParams(location.search);
if (query.has("state")) {
  new BroadcastChannel(BACK).postMessage(Object.fromEntries(query));
  // Removes the login code from the browser's history.
  history.replaceState(null, "", location.pathname);
  window.close();
}
restoreSession();
if (root) render(query.has("state") ? <Back /> : <App />, root);
