use super::*;
use std::io::Write as _;
use std::os::unix::fs::symlink;

fn names(path: &Path) -> String {
    let mut names = tree::names(&File::open(path).unwrap()).unwrap();
    names.sort();
    names.join(" ".as_ref()).into_string().unwrap()
}

/// Returns the contents of `crt` and `key`, with a dash for a missing one.
fn pair(path: &Path) -> String {
    ["crt", "key"].map(|name| fs::read_to_string(path.join(name)).unwrap_or("-".into())).join(" ")
}

fn new_pair(target: &Path, text: &str) -> Part {
    let part = Part::files_in(target, 0o700).unwrap();
    for name in ["crt", "key"] {
        fs::write(part.contents().join(name), text).unwrap();
    }
    part
}

/// Releases the lock and removes nothing, as a killed process does.
fn crash(mut part: Part) {
    part.locked.unlock().unwrap();
    part.path.clear();
}

#[test]
fn file_replaces_its_target_only_when_it_is_published() {
    let folder = tempfile::tempdir().unwrap();
    let target = folder.path().join("key");
    for (text, is_published, expected) in
        [("a", false, "- -"), ("b", true, "- b"), ("c", false, "- b")]
    {
        let part = Part::file(&target).unwrap();
        part.as_file().write_all(text.as_bytes()).unwrap();
        assert!(Part::file(&target).unwrap_err().to_string().contains("another command"));
        if is_published {
            part.publish().unwrap()
        } else {
            drop(part)
        }
        assert_eq!(pair(folder.path()), expected);
    }
    assert_eq!(names(folder.path()), "key");
    assert_eq!(target.metadata().unwrap().mode() & 0o777, PRIVATE);
}

#[test]
fn file_keeps_nothing_of_a_crashed_command() {
    let folder = tempfile::tempdir().unwrap();
    let target = folder.path().join("key");
    let part = Part::file(&target).unwrap();
    part.as_file().write_all(b"a longer attempt").unwrap();
    crash(part);
    let part = Part::file(&target).unwrap();
    part.as_file().write_all(b"new").unwrap();
    part.publish().unwrap();
    assert_eq!(pair(folder.path()), "- new");
}

#[test]
fn directory_of_a_crashed_command_is_replaced_by_the_next_one() {
    let folder = tempfile::tempdir().unwrap();
    let target = folder.path().join("certs");
    fs::create_dir(folder.path().join("certs.part")).unwrap();
    let part = new_pair(&target, "first");
    fs::write(part.contents().join("other"), "").unwrap();
    assert!(Part::files_in(&target, 0o700).is_err());
    crash(part);
    assert!(!target.exists() && !unfinished(&target).is_empty());
    new_pair(&target, "second").publish().unwrap();
    assert_eq!([names(&target), pair(&target)], ["crt key", "second second"]);
    assert_eq!(names(folder.path()), "certs certs.part");
}

#[test]
fn files_of_an_existing_directory_change_together_whichever_step_a_crash_follows() {
    for (steps, expected) in
        [(0, "old -"), (1, "old -"), (2, "old -"), (3, "new new"), (4, "new new")]
    {
        let folder = tempfile::tempdir().unwrap();
        let (target, new) = (folder.path(), ["crt", "key"].map(OsString::from));
        for name in ["crt", "other"] {
            fs::write(target.join(name), "old").unwrap();
        }
        let (part, directory) = (new_pair(target, "new"), File::open(target).unwrap());
        if (1..=2).contains(&steps) {
            switch::link_old(&directory, &part.locked, &new).unwrap();
        }
        match steps {
            2 => switch::redirect(&directory, &part.locked, &new).unwrap(),
            3 => switch::commit(target, &part.locked).unwrap(),
            _ => {}
        }
        if steps == 4 {
            part.publish().unwrap()
        } else {
            crash(part)
        }
        assert_eq!(pair(target), expected, "after step {steps}");
        complete(target).unwrap();
        assert_eq!(unfinished(target).is_empty(), steps >= 3, "after step {steps}");
        clean(target).unwrap();
        assert_eq!(pair(target), expected, "after step {steps}");
        assert_eq!(names(target), if steps < 3 { "crt other" } else { "crt key other" });
        assert!(!target.join("crt").is_symlink());
    }
}

#[test]
fn directory_in_the_way_of_one_file_keeps_all_others_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir(folder.path().join("key")).unwrap();
    assert!(new_pair(folder.path(), "new").publish().is_err());
    assert_eq!(names(folder.path()), "key");
}

#[test]
fn links_in_a_left_part_move_no_other_files() {
    for (link, to) in [("current", "../../other"), ("new", "../../other")] {
        let folder = tempfile::tempdir().unwrap();
        let [target, other] = ["target", "other"].map(|name| folder.path().join(name));
        new_pair(&other, "secret").publish().unwrap();
        let part = target.join(switch::PART);
        create_directories(&part, 0o700).unwrap();
        symlink(to, part.join(link)).unwrap();
        let _ = symlink("new", part.join("current"));
        let _ = (complete(&target), Part::files_in(&target, 0o700));
        assert_eq!([pair(&target), pair(&other)], ["- -", "secret secret"]);
    }
}

#[test]
fn commands_for_one_directory_take_turns_and_remove_a_part_beside_it() {
    let folder = tempfile::tempdir().unwrap();
    let target = &folder.path().join("certs");
    crash(new_pair(target, "first"));
    create_directories(&target.join("."), 0o700).unwrap();
    clean(target).unwrap();
    fs::set_permissions(target, Permissions::from_mode(0o2770)).unwrap();
    std::thread::scope(|scope| {
        for nth in 0..8 {
            scope.spawn(move || {
                let part = Part::files_in(target, 0o700).unwrap();
                assert_ne!(part.contents().metadata().unwrap().mode() & 0o2000, 0);
                fs::write(part.contents().join(nth.to_string()), "").unwrap();
                part.publish().unwrap();
            });
        }
    });
    assert_eq!([names(folder.path()), names(target)], ["certs", "0 1 2 3 4 5 6 7"]);
}

#[test]
fn new_folder_appears_in_an_existing_directory_also_after_a_crash() {
    for has_crash in [false, true] {
        let folder = tempfile::tempdir().unwrap();
        let (target, part) = (folder.path(), new_pair(folder.path(), "outer"));
        new_pair(&part.contents().join("inner"), "inner").publish().unwrap();
        if has_crash {
            switch::commit(target, &part.locked).unwrap();
            crash(part);
            assert_eq!(pair(&target.join("inner")), "inner inner");
            clean(target).unwrap();
        } else {
            part.publish().unwrap();
        }
        assert_eq!([names(target), pair(&target.join("inner"))], ["crt inner key", "inner inner"]);
    }
}
