//! Calls every target with the inputs in `seeds`, among them those that once broke a rule.

use std::path::Path;

#[test]
fn all_seeds_keep_the_rules() {
    for (name, target) in fuzz::TARGETS {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("seeds").join(name);
        let mut seeds = 0;
        for seed in std::fs::read_dir(folder).expect("each target has seeds") {
            let path = seed.expect("a folder can be read").path();
            println!("{}", path.display());
            target(&std::fs::read(&path).expect("a seed can be read"));
            seeds += 1;
        }
        assert!(seeds > 0, "{name} has no seeds");
        fuzz::generated_seeds(name).iter().for_each(|seed| target(seed));
    }
}
