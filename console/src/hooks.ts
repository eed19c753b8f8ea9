// The state of a page: loaded data, inputs, and actions of the user.

import { useCallback, useEffect, useRef, useState } from "preact/hooks";
import { isDenied, session } from "./api";

function toError(thrown: unknown): Error {
  return thrown instanceof Error ? thrown : new Error(String(thrown));
}

export interface Loaded<T> {
  value?: T;
  error?: Error;
  // When the value was loaded. After an error, it is old.
  time?: string;
  // Returns the new value, or undefined after an error.
  reload: () => Promise<T | undefined>;
}

// Milliseconds after which a repeated load counts as failed. A node that hangs sends no error.
const PATIENCE = 10_000;

// Returns the result of `load`, which is repeated when `key` changes and every `every` milliseconds. A load of many
// requests stops when `isWanted` returns false.
export function useLoaded<T>(key: string, load: (isWanted: () => boolean) => Promise<T>, every?: number): Loaded<T> {
  const [state, setState] = useState<{ key: string } & Omit<Loaded<T>, "reload">>({ key });
  const newest = useRef(0);
  const waitsSince = useRef<number | undefined>(undefined);
  const hasFailed = useRef(false);
  const loader = useRef(load);
  loader.current = load;
  const reload = useCallback(() => {
    newest.current += 1;
    const own = newest.current;
    const isWanted = () => own === newest.current;
    waitsSince.current = performance.now();
    const done = (next: Omit<Loaded<T>, "reload">) => {
      if (!isWanted()) return next.value;
      waitsSince.current = undefined;
      hasFailed.current = next.error !== undefined;
      setState((last) => ({ ...(last.key === key && last), key, ...next }));
      return next.value;
    };
    return loader.current(isWanted).then(
      (value) => done({ value, error: undefined, time: new Date().toISOString() }),
      (error) => done({ error: toError(error) }),
    );
  }, [key]);
  useEffect(() => {
    reload();
    // A slow answer is not given up for the next request.
    const repeat = () => {
      if (waitsSince.current === undefined) return reload();
      const error = new Error("The server does not answer.");
      const isLate = performance.now() - waitsSince.current > PATIENCE;
      return isLate && setState((last) => ({ ...(last.key === key && last), key, error }));
    };
    const timer = every ? setInterval(repeat, every) : undefined;
    const retry = () => hasFailed.current && reload();
    session.addEventListener("renewed", retry);
    return () => {
      newest.current += 1;
      clearInterval(timer);
      session.removeEventListener("renewed", retry);
    };
  }, [reload, every]);
  return state.key === key ? { ...state, reload } : { reload };
}

// Returns the values of a form, and a function that gives the properties of the input for each.
export function useInputs<T extends object>(start: T) {
  const [values, setValues] = useState(start);
  const bind = <K extends keyof T>(name: K) => ({
    value: values[name],
    onChange: (value: T[K]) => setValues((all) => ({ ...all, [name]: value })),
  });
  return [values, bind] as const;
}

// Returns a text after the user has stopped typing, so that not each key starts a search, and the properties of its input.
export function useSearch() {
  const [value, onChange] = useState("");
  const [settled, setSettled] = useState("");
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value.trim()), 250);
    return () => clearTimeout(timer);
  }, [value]);
  return [settled, { value, onChange }] as const;
}

export interface Action {
  done?: string;
  error?: Error;
  isRunning?: boolean;
  // A task that returns a text reports its success with it.
  run: (task: () => unknown) => void;
}

// The tasks that still send requests. The namespace does not change before their end.
export const runningTasks = new Set<Promise<unknown>>();

// Runs one action of the user at a time: a double click must not issue two certificates.
export function useAction(): Action {
  const [state, setState] = useState<Omit<Action, "run">>({});
  const isRunning = useRef(false);
  // A refusal of the former token says nothing about the new one.
  useEffect(() => {
    const forget = () => setState((last) => (isDenied(last.error) ? {} : last));
    session.addEventListener("renewed", forget);
    return () => session.removeEventListener("renewed", forget);
  }, []);
  const run = async (task: () => unknown) => {
    if (isRunning.current) return;
    isRunning.current = true;
    setState({ isRunning: true });
    const running = (async () => task())();
    runningTasks.add(running);
    try {
      const done = await running;
      setState({ done: typeof done === "string" ? done : undefined });
    } catch (error) {
      setState({ error: toError(error) });
    }
    runningTasks.delete(running);
    isRunning.current = false;
  };
  return { ...state, run };
}
