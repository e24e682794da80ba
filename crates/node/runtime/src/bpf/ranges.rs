//! Rewrites a seccomp program to compare ranges of calls. libseccomp compares each call, and the kernel compiles all of those
//! instructions again for every container.
//!
//! For each range of architectures and call numbers, the original is followed until it returns or reads an argument. The new program
//! is a binary search for that place, and the instructions from there on. So it decides every call as the original does.

use std::collections::HashMap;

use super::{AND, ARCHITECTURE, IF_AT_LEAST, IF_EQUAL, IF_GREATER, Instruction, JUMP, LOAD, NUMBER, RETURN};

/// Each range begins at its number, and ends where the next one begins.
type Ranges<T> = Vec<(u32, T)>;

/// A field of `struct seccomp_data`, and the highest value that all comparisons so far would have treated alike.
struct Field {
    value: u32,
    last: u32,
}

/// Returns the original if that is shorter, or has instructions that libseccomp is not known to generate.
pub fn shorten(original: &[Instruction]) -> Vec<Instruction> {
    let mut writer = Writer { original, reversed: Vec::new(), copied: HashMap::new() };
    let by_number = |architecture: &mut Field| ranges(|number| follow(original, architecture, number));
    let start = ranges(by_number).and_then(|architectures| {
        writer.switch(ARCHITECTURE, &architectures, &|writer, numbers| {
            writer.switch(NUMBER, numbers, &|writer, at| writer.copy(*at))
        })
    });
    match start {
        Some(start) if start < original.len() => writer.reversed[..=start].iter().rev().copied().collect(),
        _ => original.to_vec(),
    }
}

fn ranges<T: PartialEq>(mut outcome: impl FnMut(&mut Field) -> Option<T>) -> Option<Ranges<T>> {
    let (mut ranges, mut next) = (Ranges::new(), Some(0));
    while let Some(value) = next {
        let mut field = Field { value, last: u32::MAX };
        ranges.push((value, outcome(&mut field)?));
        next = field.last.checked_add(1);
    }
    ranges.dedup_by(|later, earlier| later.1 == earlier.1);
    Some(ranges)
}

/// The position at which the program returns or reads another field. Equal returns have the same position.
fn follow(program: &[Instruction], architecture: &mut Field, number: &mut Field) -> Option<usize> {
    let (mut at, mut loaded) = (0, None);
    loop {
        let instruction @ Instruction(code, if_true, if_false, operand) = *program.get(at)?;
        match code {
            LOAD if operand == NUMBER || operand == ARCHITECTURE => loaded = Some(operand),
            LOAD => return Some(at),
            RETURN => return program.iter().rposition(|other| *other == instruction),
            JUMP => at += operand as usize,
            IF_EQUAL | IF_GREATER | IF_AT_LEAST => {
                let field = if loaded? == NUMBER { &mut *number } else { &mut *architecture };
                let (holds, last) = match field.value.cmp(&operand) {
                    std::cmp::Ordering::Less => (false, operand - 1),
                    std::cmp::Ordering::Equal => (code != IF_GREATER, operand),
                    std::cmp::Ordering::Greater => (code != IF_EQUAL, u32::MAX),
                };
                field.last = field.last.min(last);
                at += usize::from(if holds { if_true } else { if_false });
            }
            _ => return None,
        }
        at += 1;
    }
}

/// Writes a program from its end, because jumps only lead forward. Each method returns where its code starts in `reversed`.
struct Writer<'a> {
    original: &'a [Instruction],
    reversed: Vec<Instruction>,
    copied: HashMap<usize, usize>,
}

type Case<'a, 'c, T> = &'c dyn Fn(&mut Writer<'a>, &T) -> Option<usize>;

impl<'a> Writer<'a> {
    fn push(&mut self, instruction: Instruction) -> usize {
        self.reversed.push(instruction);
        self.reversed.len() - 1
    }

    /// The instructions that the next one must skip to get there.
    fn distance(&self, target: usize) -> usize {
        self.reversed.len() - 1 - target
    }

    /// The target, or a jump to it if it is further away than that.
    fn within(&mut self, most: usize, target: usize) -> usize {
        match self.distance(target) {
            distance if distance > most => self.push(Instruction(JUMP, 0, 0, distance as u32)),
            _ => target,
        }
    }

    fn before(&mut self, next: usize, instruction: Instruction) -> usize {
        self.within(0, next);
        self.push(instruction)
    }

    fn branch(&mut self, code: u16, operand: u32, targets: [usize; 2]) -> Option<usize> {
        let near = targets.map(|target| self.within(usize::from(u8::MAX - 1), target));
        let [if_true, if_false] = near.map(|target| u8::try_from(self.distance(target)).ok());
        Some(self.push(Instruction(code, if_true?, if_false?, operand)))
    }

    /// The original from this position on.
    fn copy(&mut self, at: usize) -> Option<usize> {
        if let Some(copied) = self.copied.get(&at) {
            return Some(*copied);
        }
        let instruction @ Instruction(code, if_true, if_false, operand) = *self.original.get(at)?;
        let start = match code {
            RETURN => self.push(instruction),
            LOAD | AND => self.copy(at + 1).map(|next| self.before(next, instruction))?,
            JUMP => self.copy(at + 1 + operand as usize)?,
            IF_EQUAL | IF_GREATER | IF_AT_LEAST => {
                let targets = [self.copy(at + 1 + usize::from(if_true))?, self.copy(at + 1 + usize::from(if_false))?];
                self.branch(code, operand, targets)?
            }
            _ => return None,
        };
        self.copied.insert(at, start);
        Some(start)
    }

    fn switch<T>(&mut self, field: u32, ranges: &[(u32, T)], case: Case<'a, '_, T>) -> Option<usize> {
        let search = self.search(ranges, case)?;
        Some(if ranges.len() > 1 { self.before(search, Instruction(LOAD, 0, 0, field)) } else { search })
    }

    fn search<T>(&mut self, ranges: &[(u32, T)], case: Case<'a, '_, T>) -> Option<usize> {
        let (lower, upper) = ranges.split_at(ranges.len() / 2);
        if lower.is_empty() {
            return case(self, &upper[0].1);
        }
        let targets = [self.search(upper, case)?, self.search(lower, case)?];
        self.branch(IF_AT_LEAST, upper[0].0, targets)
    }
}
