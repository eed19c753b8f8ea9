// Line icons on a grid of 24 pixels. They only decorate: the text beside them has the meaning.

const PATHS = {
  key: "M4 15a4 4 0 1 0 8 0a4 4 0 1 0-8 0M11 12l8-8M16 7l3 3",
  login: "M14 4h5v16h-5M4 12h10M10 8l4 4-4 4",
  person: "M8 8a4 4 0 1 0 8 0a4 4 0 1 0-8 0M4 20c1-6 15-6 16 0",
  shield: "M12 3l8 3v6c0 4-3 7-8 9c-5-2-8-5-8-9V6z",
  question: "M3 12a9 9 0 1 0 18 0a9 9 0 1 0-18 0M9.5 9.5c0-3 5-3 5 0c0 2-2.5 2-2.5 4M12 16.5v.1",
  ticket: "M3 7h18v3a2 2 0 0 0 0 4v3H3v-3a2 2 0 0 0 0-4zM14 7v10",
  clock: "M3 12a9 9 0 1 0 18 0a9 9 0 1 0-18 0M12 7v5l3 2",
  box: "M4 8l8-4 8 4v8l-8 4-8-4zM4 8l8 4 8-4M12 12v8",
  servers: "M4 4h16v6H4zM4 14h16v6H4zM8 7h.1M8 17h.1",
  archive: "M3 5h18v4H3zM5 9v10h14V9M10 13h4",
  globe: "M3 12a9 9 0 1 0 18 0a9 9 0 1 0-18 0M3 12h18M12 3c-5 5-5 13 0 18c5-5 5-13 0-18",
  folder: "M3 6h6l2 2h10v11H3z",
  file: "M6 3h8l4 4v14H6zM14 3v4h4",
  check: "M5 13l4 4L19 7",
  chevron: "M9 6l6 6-6 6",
  menu: "M4 7h16M4 12h16M4 17h16",
};

export type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }) {
  return (
    <svg class="icon" viewBox="0 0 24 24" aria-hidden="true">
      <path d={PATHS[name]} />
    </svg>
  );
}
