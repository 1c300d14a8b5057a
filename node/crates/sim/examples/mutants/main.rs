//! Tests the simulator itself, by checking that it catches deliberate bugs (mutants).
//!
//! ```text
//! cargo run --example mutants -- [--record] [--seeds-max N] [NAME ..]
//! ```
//!
//! The bugs are listed in `node/crates/sim/mutants.toml`. This program builds one copy of the workspace that contains
//! all of them. For each bug, it first runs the seed or scenario recorded in the list. If that passes, it searches for
//! another that fails. As a control, the same run must pass without the bug. `--record` saves the results of searches
//! in the list.

mod list;
mod planted;
mod trial;

use std::{env, process::ExitCode, sync::Mutex, thread, time::Instant};

use self::{list::Mutant, planted::Planted, trial::Trial};

struct Arguments {
    records: bool,
    seeds_max: u64,
    names: Vec<String>,
}

fn main() -> ExitCode {
    let words: Vec<String> = env::args().skip(1).collect();
    // The mutated copy of this program is started with these arguments, to run a single trial.
    if let [first, trial, groups] = &words[..]
        && first == planted::TRY
    {
        let trial = Trial::try_from(trial.clone()).expect("a trial");
        let groups = groups.parse().expect("a number of groups");
        // Panics in the simulated code are expected results here, so don't print them.
        std::panic::set_hook(Box::new(|_| {}));
        print!("{}", trial.run(groups).unwrap_or_default());
        return ExitCode::SUCCESS;
    }
    match Arguments::read(words.into_iter()).and_then(|arguments| prove(&arguments)) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(message) => {
            eprintln!("{message}\nusage: mutants [--record] [--seeds-max N] [NAME ..]");
            ExitCode::from(2)
        }
    }
}

/// Runs the chosen mutants on all cores. Returns whether all are caught.
fn prove(arguments: &Arguments) -> Result<bool, String> {
    let mutants = list::read();
    let chosen = Vec::from_iter((1..).zip(&mutants).filter(|(_, mutant)| arguments.wants(&mutant.name)));
    if chosen.is_empty() {
        return Err(format!("no mutant has {} in its name", arguments.names.join(" or ")));
    }
    let planted = Planted::build(&mutants)?;
    println!("{:<30} {:>5}  caught by", "mutant", "time");
    let waiting = Mutex::new(chosen.iter());
    let next = || waiting.lock().expect("no holder panics").next();
    let missed = Mutex::new(Vec::new());
    let work = || {
        while let Some((number, mutant)) = next() {
            let began = Instant::now();
            let result = catch(&planted, *number, mutant, arguments).unwrap_or_else(|why| {
                missed.lock().expect("no holder panics").push(mutant.name.as_str());
                format!("NOTHING: {why}")
            });
            println!("{:<30} {:>4}s  {result}", mutant.name, began.elapsed().as_secs());
        }
    };
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(work);
        }
    });
    let missed = missed.into_inner().expect("no holder panics");
    println!("{} of {} mutants caught", chosen.len() - missed.len(), chosen.len());
    if !missed.is_empty() {
        println!("not caught: {}", missed.join(", "));
    }
    Ok(missed.is_empty())
}

/// Finds a trial that fails with the mutant and passes without it, and describes that failure.
fn catch(planted: &Planted, number: usize, mutant: &Mutant, arguments: &Arguments) -> Result<String, String> {
    let groups = mutant.groups.unwrap_or(1);
    for trial in mutant.caught_by.iter().cloned().chain(Trial::all(arguments.seeds_max)) {
        let Some(failure) = planted.run(Some(number), &trial, groups)? else { continue };
        if let Some(failure) = planted.run(None, &trial, groups)? {
            return Err(format!("{trial} also fails without a mutant: {failure}"));
        }
        if mutant.caught_by.as_ref() == Some(&trial) {
            return Ok(format!("{trial}: {failure}"));
        }
        if !arguments.records {
            return Ok(format!("{trial} (found by a search; --record saves it): {failure}"));
        }
        list::record(&mutant.name, &trial).map_err(|error| format!("cannot record {trial}: {error}"))?;
        return Ok(format!("{trial} (now recorded): {failure}"));
    }
    Err(format!("no seed up to {} and no scenario checks this rule: {}", arguments.seeds_max, mutant.rule))
}

impl Arguments {
    fn read(mut words: impl Iterator<Item = String>) -> Result<Arguments, String> {
        let mut arguments = Arguments { records: false, seeds_max: 1000, names: Vec::new() };
        while let Some(word) = words.next() {
            match word.as_str() {
                "--record" => arguments.records = true,
                "--seeds-max" => {
                    let value = words.next().unwrap_or_default();
                    arguments.seeds_max =
                        value.parse().map_err(|_| format!("expected a number after {word}, got {value:?}"))?;
                }
                flag if flag.starts_with('-') => return Err(format!("unknown option {flag}")),
                _ => arguments.names.push(word.to_lowercase()),
            }
        }
        Ok(arguments)
    }

    fn wants(&self, name: &str) -> bool {
        self.names.is_empty() || self.names.iter().any(|part| name.to_lowercase().contains(part))
    }
}
