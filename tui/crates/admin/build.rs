//! Puts the lessons and the scenarios into the binary. It lists their folders, so a new file needs no other change.

use std::{env, error::Error, fs, path::Path};

fn main() -> Result<(), Box<dyn Error>> {
    let mut code = String::new();
    for (list, directory) in [("LESSONS", "../../lessons"), ("SCENARIOS", "../../../node/crates/sim/scenarios")] {
        println!("cargo::rerun-if-changed={directory}");
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join(directory).canonicalize()?;
        let files =
            fs::read_dir(directory)?.map(|file| Ok(file?.path())).collect::<Result<Vec<_>, std::io::Error>>()?;
        let mut files: Vec<_> = files.iter().filter(|file| file.extension().is_some_and(|is| is == "scn")).collect();
        files.sort();
        code +=
            &format!("/// The names of the files, and their texts.\npub(crate) static {list}: &[(&str, &str)] = &[\n");
        for file in files {
            // Only tests read the transcripts, which are most of a scenario's file.
            let text = fs::read_to_string(file)?;
            let statements = String::from_iter(text.split_inclusive('\n').filter(|line| !line.starts_with("  ")));
            code += &format!("({:?}, {statements:?}),\n", file.file_stem().unwrap_or_default());
        }
        code += "];\n";
    }
    fs::write(Path::new(&env::var("OUT_DIR")?).join("embedded.rs"), code)?;
    Ok(())
}
