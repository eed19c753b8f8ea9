// The ways to sign in, and the second factor.

import { Fragment } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { type Auth, call, isDenied, signIn } from "../api";
import { Form } from "../components/actions";
import { Button, Checkbox, type Choice, Field } from "../components/controls";
import { Card, PageHead } from "../components/layout";
import { useInputs } from "../hooks";
import { currentLocation } from "../location";
import { namespacePath, namespaces } from "../namespace";

const WAYS = {
  token: "Token",
  userpass: "Username and password",
  ldap: "Directory (LDAP)",
  oidc: "Identity provider (OIDC)",
  github: "GitHub",
};

// Milliseconds that a user has for the login at the provider.
const PATIENCE = 300_000;

// Channel on which the provider's window sends the result of the login: see `main.tsx`.
export const BACK = "holdfast-sign-in";

// Signs in at an identity provider in a new window, so that this page keeps its memory.
async function atProvider(other: Window | null, mount: string, role: string, namespace: string) {
  if (!other)
    throw new Error("The browser blocked the window of the identity provider: allow pop-up windows for this page.");
  const client_nonce = Array.from(crypto.getRandomValues(new Uint8Array(20)), (byte) =>
    byte.toString(16).padStart(2, "0"),
  ).join("");
  const redirect_uri = `${location.origin}/ui/vault/auth/${mount}/oidc/callback`;
  const channel = new BroadcastChannel(BACK);
  try {
    const wish = { role, redirect_uri, client_nonce };
    const begun = await call<{ auth_url: string }>("POST", `auth/${mount}/oidc/auth_url`, wish, { namespace });
    const back = new Promise<Record<string, string>>((resolve, reject) => {
      channel.onmessage = (message) => resolve(message.data);
      setTimeout(() => reject(new Error("The login at the identity provider was not completed in time.")), PATIENCE);
    });
    // The provider's page must not control this one.
    other.opener = null;
    other.location.href = begun.data.auth_url;
    const { state = "", code = "", error_description, error } = await back;
    if (error) throw new Error(error_description || error);
    const query = { state, code, client_nonce };
    return (await call("GET", `auth/${mount}/oidc/callback`, undefined, { query, namespace })).auth;
  } catch (failed) {
    other.close();
    throw failed;
  } finally {
    channel.close();
  }
}

// A login that waits for codes of a second factor: the request, and the methods that can answer each rule.
interface Second {
  namespace: string;
  request: string;
  rules: { rule: string; methods: { id: string; name: string }[] }[];
}

function SecondFactor(props: { second: Second; onToken: (auth?: Auth | null) => unknown; onBack: () => void }) {
  const [chosen, bindMethod] = useInputs<Record<string, string>>({});
  const [codes, bindCode] = useInputs<Record<string, string>>({});
  const rules = props.second.rules.map(({ rule, methods }) => {
    const method = methods.find(({ id }) => id === chosen[rule]) ?? methods[0];
    const choices = methods.map(({ id, name }): Choice => [id, name]);
    return { rule, choices, method: method ?? { id: "", name: rule } };
  });
  const validate = async () => {
    const mfa_payload = Object.fromEntries(rules.map(({ rule, method }) => [method.id, [codes[rule]?.trim()]]));
    const { request, namespace } = props.second;
    const answer = await call("POST", "sys/mfa/validate", { mfa_request_id: request, mfa_payload }, { namespace });
    return props.onToken(answer.auth);
  };
  return (
    <Card>
      <PageHead
        title="Multi-factor authentication (MFA)"
        about="This login also needs a code from your authenticator app."
      />
      <Form submit="Continue" onSubmit={validate} buttons={<Button label="Start over" onClick={props.onBack} />}>
        {rules.map(({ rule, choices, method }) => (
          <Fragment key={rule}>
            {choices.length > 1 && (
              <Field label={`Method for ${rule}`} choices={choices} {...bindMethod(rule)} value={method.id} />
            )}
            <Field label={`Passcode for ${method.name}`} {...bindCode(rule)} value={codes[rule] ?? ""} required />
          </Fragment>
        ))}
      </Form>
    </Card>
  );
}

// `hasEnded`: the page of the user still exists, and waits for a new token.
export function SignIn(props: { hasEnded: boolean; onDone: (isSameOwner: boolean) => void; onLeave: () => void }) {
  const [way, setWay] = useState<keyof typeof WAYS>("token");
  const [form, bind] = useInputs({
    token: "",
    gitHubToken: "",
    name: "",
    password: "",
    role: "",
    mount: "",
    namespace: (props.hasEnded ? namespaces.token : currentLocation().namespace).slice(0, -1),
    isKept: false,
  });
  const namespace = namespacePath(form.namespace);
  const [second, setSecond] = useState<Second>();
  const inputs = useRef<HTMLDivElement>(null);
  useLayoutEffect(() => inputs.current?.querySelector("input")?.focus(), []);

  const begin = async (auth?: Auth | null) => {
    const wanted = auth?.mfa_requirement;
    if (wanted) {
      const rules = Object.entries(wanted.mfa_constraints).map(([rule, { any }]) => ({
        rule,
        methods: any.map(({ id, name, type }) => ({ id, name: name || type })),
      }));
      setSecond({ namespace, request: wanted.mfa_request_id, rules });
      return;
    }
    if (!auth?.client_token) throw new Error("The server returned no token.");
    props.onDone(await signIn(auth.client_token, way === "token", form.isKept, namespace));
  };
  const enter = async () => {
    const { token, name, password, role } = form;
    const mount = form.mount.trim().replace(/^\/+|\/+$/g, "") || way;
    if (way === "token") return begin({ client_token: token });
    if (way === "oidc") return begin(await atProvider(window.open("", "_blank"), mount, role, namespace));
    const [path, body] = way === "github" ? ["login", { token: form.gitHubToken }] : [`login/${name}`, { password }];
    const answer = await call("POST", `auth/${mount}/${path}`, body, { namespace }).catch((error) => {
      if (!isDenied(error)) throw error;
      throw new Error(
        `${error.message}: check the namespace and the mount path, and that your account is not disabled.`,
      );
    });
    return begin(answer.auth);
  };

  if (second) return <SecondFactor second={second} onToken={begin} onBack={() => setSecond(undefined)} />;
  const hasPassword = way === "userpass" || way === "ldap";
  return (
    <Card>
      <PageHead title={props.hasEnded ? "Your token no longer works" : "Sign in"} />
      {props.hasEnded && (
        <p>
          It has expired or was revoked, or your entity is disabled. Sign in as the same user to continue: what you have
          entered is still there, except in a cubbyhole. To discard it,{" "}
          <Button label="sign out" kind="link" onClick={props.onLeave} />
        </p>
      )}
      <fieldset class="choice">
        <legend>Sign in with</legend>
        {(Object.keys(WAYS) as (keyof typeof WAYS)[]).map((kind) => (
          <label key={kind} class="option">
            <input type="radio" name="way" checked={way === kind} onChange={() => setWay(kind)} />
            {WAYS[kind]}
          </label>
        ))}
      </fieldset>
      <Form submit="Sign in" onSubmit={enter}>
        <div class="stack" ref={inputs}>
          {way === "token" && <Field label="Token" kind="password" {...bind("token")} required />}
          {way !== "token" && (
            <Field
              label="Namespace"
              {...bind("namespace")}
              placeholder="root"
              hint="Its administrators control this login."
            />
          )}
          {way === "github" && <Field label="GitHub token" kind="password" {...bind("gitHubToken")} required />}
          {hasPassword && <Field label="Username" {...bind("name")} required />}
          {hasPassword && <Field label="Password" kind="password" {...bind("password")} required />}
          {way === "oidc" && <Field label="Role" {...bind("role")} hint="Leave empty for the default role." />}
          {way !== "token" && <Field label="Mount path" {...bind("mount")} placeholder={way} />}
        </div>
        <Checkbox
          label="Keep me signed in (this tab only)"
          {...bind("isKept")}
          hint="The browser then stores the token until you close the tab. Otherwise a reload signs you out."
        />
      </Form>
    </Card>
  );
}
