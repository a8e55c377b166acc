//! The console's icons, as SVG paths that are stroked on a 16 by 16 grid.

const ICONS: &[(&str, &str)] = &[
    ("overview", "M1.5 8.5h3l2-5.5 3 10 2-4.5h3"),
    (
        "interfaces",
        "M2 4.5h11l-2.5-2.5M13 4.5 10.5 7M14 11.5H3L5.5 9M3 11.5 5.5 14",
    ),
    ("messages", "M2 3.5h12v9H2zM2.25 4 8 8.75 13.75 4"),
    (
        "dead-letters",
        "M2 9l2-6h8l2 6v4H2zM2 9h3.5l.8 1.5h3.4l.8-1.5H14",
    ),
    (
        "holds",
        "M8 1.75a6.25 6.25 0 1 0 0 12.5 6.25 6.25 0 0 0 0-12.5zM6.4 6v4M9.6 6v4",
    ),
    (
        "clients",
        "M6 1.5v3M10 1.5v3M4 4.5h8V7a4 4 0 0 1-8 0zM8 11v3.5",
    ),
    (
        "repairs",
        "M2.75 8a5.25 5.25 0 1 0 1.6-3.8L2.5 6M2.5 2.75V6h3.25",
    ),
    ("audit", "M3.5 1.75h6l3 3v9.5h-9zM6 7.5h4M6 10.5h4"),
    (
        "cluster",
        "M2 2.5h12v4.5H2zM2 9h12v4.5H2zM4.5 4.75h.5M4.5 11.25h.5",
    ),
    (
        "search",
        "M7 2.5a4.5 4.5 0 1 0 0 9 4.5 4.5 0 0 0 0-9zM10.5 10.5 14 14",
    ),
    (
        "user",
        "M8 2.25a2.75 2.75 0 1 0 0 5.5 2.75 2.75 0 0 0 0-5.5zM2.75 14c.5-2.5 2.5-4 5.25-4s4.75 1.5 5.25 4",
    ),
    ("system", "M2 3h12v8H2zM5.5 13.75h5M8 11v2.75"),
    (
        "light",
        "M8 5.5a2.5 2.5 0 1 0 0 5 2.5 2.5 0 0 0 0-5zM8 1.5v1.3M8 13.2v1.3M1.5 8h1.3M13.2 8h1.3M3.4 3.4l.9.9M11.7 11.7l.9.9M3.4 12.6l.9-.9M11.7 4.3l.9-.9",
    ),
    (
        "dark",
        "M13.5 9.7A5.8 5.8 0 1 1 6.3 2.5a5.4 5.4 0 0 0 7.2 7.2z",
    ),
    (
        "keyboard",
        "M1.5 4h13v8.5h-13zM4.5 6.75h.1M8 6.75h.1M11.5 6.75h.1M5.5 9.75h5",
    ),
    ("code", "M5.5 4.5 2 8l3.5 3.5M10.5 4.5 14 8l-3.5 3.5"),
    ("copy", "M5.5 5.5h8v8h-8zM10.5 3V2.5h-8v8H3"),
    ("download", "M8 2v8M4.75 7 8 10.25 11.25 7M2.5 13.5h11"),
    ("lock", "M3.5 7h9v6.75h-9zM5.5 7V4.75a2.5 2.5 0 0 1 5 0V7"),
    ("check", "M3 8.5 6.5 12 13 4.5"),
    (
        "ok",
        "M8 1.75a6.25 6.25 0 1 0 0 12.5 6.25 6.25 0 0 0 0-12.5zM5.4 8.2l1.8 1.8 3.4-3.8",
    ),
    ("warning", "M8 2 14.5 13.5h-13zM8 6.5v3M8 11.5v.1"),
    (
        "critical",
        "M5.4 1.75h5.2l3.65 3.65v5.2l-3.65 3.65H5.4L1.75 10.6V5.4zM8 4.75V8.5M8 11v.1",
    ),
];

const INFO: &str = "M8 1.75a6.25 6.25 0 1 0 0 12.5 6.25 6.25 0 0 0 0-12.5zM8 7.5V11M8 5v.1";

/// Returns the SVG path data of the icon `name`. Unknown names, such as the color tones `info` and `neutral`, get the
/// information icon.
pub(super) fn path(name: &str) -> &'static str {
    let icon = ICONS.iter().find(|(known, _)| *known == name);
    icon.map_or(INFO, |(_, path)| path)
}
