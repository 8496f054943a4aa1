//! Renders docs/reference/flags.md from the server's flag table.

use server::settings::flag_table::{
    FLAGS, Flag, ONCE_EXPERIMENTAL, RETIRED, RETIRED_WITH_VALUE, Use,
};

use super::{code, split_default, table};

const INTRODUCTION: &str = "\
# Server flags

`raft-kv server` accepts etcd's flags, as `--flag value` or `--flag=value`, with one dash or two.
A boolean flag is `--flag` or `--flag=false`.
An unknown flag is an error. The other commands are in the [CLI reference](cli.md).

## Units

Flags, variables, the configuration file and the arguments of commands take the same units.

| kind | units | examples |
|---|---|---|
| size | `B`; decimal `kB`, `MB`, `GB`, `TB`; binary `KiB`, `MiB`, `GiB`, `TiB`; in any letter case, and also without the `B` | `8GiB`, `1.5MB`, `512Mi` |
| duration | `ns`, `us`, `ms`, `s`, `m` (minutes), `h`, `d` (24 hours), `w` (7 days) | `500ms`, `1m30s`, `1.5d` |

A size without a unit counts bytes. A duration other than 0 needs a unit, unless the flag's description
names one for plain numbers. A flag that counts milliseconds or seconds refuses a fraction of them,
and `--self-signed-cert-validity` a fraction of a day. `raft-kv cert --days` takes only a number.

## Environment variables

Each flag can also be set by a variable: `ETCD_`, then the flag's name in upper case with
underscores, such as `ETCD_DATA_DIR` for `--data-dir`. Setting both the flag and its variable is an
error. An empty variable counts as unset. An `ETCD_` variable that matches no flag causes a warning.

Each flag is also a key of the [configuration file](config-file.md).
";

pub fn page() -> String {
    let with = |usage| FLAGS.iter().filter(move |flag| flag.usage == usage);
    let served = table(["flag", "default", "description"], with(Use::Served).map(row));
    let renamed = names(ONCE_EXPERIMENTAL.iter().copied());
    let refused = refused();
    let ignored = names(with(Use::Ignored).map(|flag| flag.name));
    let retired =
        names(RETIRED.iter().chain(RETIRED_WITH_VALUE).copied().chain(["experimental-*"]));
    format!(
        "{INTRODUCTION}
## Supported flags

{served}
These flags also work with the prefix `experimental-` of older etcd releases; if both names are
given, the current one wins: {renamed}.

## Refused flags

The member does not start if one of these is set to anything but an empty value or `false`.

{refused}
## Ignored flags

These are accepted so that a command line written for etcd works, but **have no effect**. A value
other than the default causes a warning in the log.

{ignored}

Other flags of older etcd releases are also ignored, with a warning:

{retired}
"
    )
}

fn row(flag: &Flag) -> [String; 3] {
    let (default, description) = match split_default(flag.help, " [") {
        (help, Some(note)) if flag.default.is_empty() => (note.to_owned(), help.to_owned()),
        (help, Some(note)) => (code(flag.default), format!("{help} ({note})")),
        (help, None) => (code(flag.default), help.to_owned()),
    };
    [format!("--{}", flag.name), default, description]
}

/// Renders the refused flags, with one row for each reason.
fn refused() -> String {
    let mut reasons = Vec::new();
    for flag in FLAGS {
        if let Use::Refused(reason) = flag.usage
            && !reasons.contains(&reason)
        {
            reasons.push(reason);
        }
    }
    let rows = reasons.into_iter().map(|reason| {
        let flags = FLAGS.iter().filter(|flag| flag.usage == Use::Refused(reason));
        format!("| {} | {reason} |\n", names(flags.map(|flag| flag.name)))
    });
    format!("| flags | reason |\n|---|---|\n{}", rows.collect::<String>())
}

fn names<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(|name| format!("`--{name}`")).collect::<Vec<_>>().join(", ")
}
