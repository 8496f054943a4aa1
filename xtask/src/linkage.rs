//! A binary's requirements of the system, from the output of `readelf`.

/// The flags with which `readelf` prints everything that [`check`] reads.
pub const READELF_FLAGS: [&str; 4] = ["--wide", "--segments", "--dynamic", "--version-info"];
/// The minor version of the oldest supported glibc, which RHEL 8 has.
pub const GLIBC_MINOR: u32 = 28;
/// The beginnings of the names of the libraries that glibc and libgcc provide.
const LIBRARIES: [&str; 8] =
    ["ld-linux", "libc.", "libdl.", "libgcc_s.", "libm.", "libpthread.", "librt.", "libutil."];

/// Returns the minor version of the glibc that a binary needs.
///
/// # Errors
/// When that exceeds `glibc_minor_max`, or the binary has another reason not to load everywhere.
pub fn check(readelf: &str, glibc_minor_max: u32, page_bytes: u64) -> Result<u32, String> {
    let mut newest = None;
    for line in readelf.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            ["LOAD", .., alignment] => {
                let bytes = u64::from_str_radix(alignment.trim_start_matches("0x"), 16);
                if bytes.unwrap_or(0) < page_bytes {
                    return Err(format!("does not load with pages of {page_bytes} bytes"));
                }
            }
            [_, "(RPATH)" | "(RUNPATH)", .., path] => {
                return Err(format!("searches {path} for libraries"));
            }
            [_, "(NEEDED)", .., name]
                if !LIBRARIES.iter().any(|it| name.trim_start_matches('[').starts_with(it)) =>
            {
                return Err(format!("needs the library {name}"));
            }
            [_, "Name:", "GLIBC_ABI_DT_RELR", ..] => newest = newest.max(Some(36)),
            [_, "Name:", version, ..] if version.starts_with("GLIBC_") => {
                let minor = version.split('.').nth(1).and_then(|it| it.parse().ok());
                newest = newest.max(Some(minor.ok_or_else(|| format!("needs {version}"))?));
            }
            _ => {}
        }
    }
    // A static binary would resolve names without the system's NSS modules.
    let minor = newest.ok_or("is not linked dynamically against glibc")?;
    if minor > glibc_minor_max {
        return Err(format!("needs glibc 2.{minor}, but must run with 2.{glibc_minor_max}"));
    }
    Ok(minor)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PORTABLE: &str = "  LOAD  0x000000 0x00 0x00 0x06e1d4 0x06e1d4 R E 0x10000
 0x01 (NEEDED)  Shared library: [libc.so.6]
  0x0010:   Name: GLIBC_2.28  Flags: none  Version: 17
  0x0020:   Name: GLIBC_2.3.4  Flags: none  Version: 15\n";

    #[test]
    fn binary_is_refused_unless_it_loads_on_every_supported_system() {
        let check = |text: &str| check(text, GLIBC_MINOR, 65536);
        assert_eq!(check(PORTABLE), Ok(28));
        assert!(check("").is_err());
        for (line, reason) in [
            ("0x30: Name: GLIBC_2.29 Flags: none", "glibc 2.29"),
            ("0x30: Name: GLIBC_ABI_DT_RELR Flags: none", "glibc 2.36"),
            ("0x30: Name: GLIBC_PRIVATE Flags: none", "GLIBC_PRIVATE"),
            ("0x0f (RPATH) Library rpath: [/build/lib]", "/build/lib"),
            ("0x01 (NEEDED) Shared library: [libcrypto.so.3]", "libcrypto"),
            ("LOAD 0x0 0x0 0x0 0x8 0x8 RW 0x1000", "pages"),
        ] {
            assert!(check(&format!("{PORTABLE}{line}")).unwrap_err().contains(reason), "{line}");
        }
    }
}
