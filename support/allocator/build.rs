//! Compiles the source in `libmimalloc-sys` without large pages, and links it in that crate's place.
//!
//! mimalloc otherwise keeps blocks of 84 to 512 KiB in pages of 4 MiB, and one live block keeps its
//! whole page resident, which a small memory limit cannot afford. The crate has no feature for this,
//! and `CFLAGS` in `.cargo/config.toml` would reach neither `cargo install --git` nor a user who sets
//! that variable.

use std::path::PathBuf;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // Cargo's configuration can replace the crate's build, as `.ci/platforms` does.
    let Some(include) = std::env::var_os("DEP_MIMALLOC_INCLUDE_DIR").map(PathBuf::from) else {
        println!("cargo::warning=mimalloc's build is replaced, so its large pages may be enabled");
        return;
    };
    cc::Build::new()
        .file(include.with_file_name("src").join("static.c"))
        .include(include)
        .define("MI_ENABLE_LARGE_PAGES", "0")
        // These are the settings of the crate's own release build.
        .define("MI_DEBUG", "0")
        .define("MI_BUILD_RELEASE", None)
        .define("NDEBUG", None)
        .flag("-Wno-error=date-time")
        .flag_if_supported("-ftls-model=initial-exec")
        // All symbols are then defined before the linker searches the crate's archive.
        .link_lib_modifier("+whole-archive")
        .compile("mimalloc_without_large_pages");
}
