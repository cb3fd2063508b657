//! Compiles rules into the classic BPF program of a seccomp filter.

use nix::libc::{self, sock_filter};

/// `AUDIT_ARCH_X86_64` or `AUDIT_ARCH_AARCH64`. On any other architecture the filter matches nothing.
const ARCHITECTURE: u32 = if cfg!(target_arch = "aarch64") { 0xC000_00B7 } else { 0xC000_003E };
/// Offsets in `seccomp_data`.
const NUMBER: u32 = 0;
const ARCH: u32 = 4;
const INSTRUCTION_POINTER: u32 = 8;
const ARGUMENTS: u32 = 16;

/// A call that is reported if all conditions hold. A filter has at most one rule for each number.
#[derive(Debug, Clone)]
pub(crate) struct Rule {
    pub(crate) number: libc::c_long,
    pub(crate) conditions: Vec<Condition>,
}

/// A condition on a call. Arguments count from 0, and all but pointers are 32 bits wide.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Condition {
    NotNull(u8),
    Positive(u8),
    AnyBit(u8, u32),
    /// The bits of `mask` in the argument are one of the values.
    OneOf {
        argument: u8,
        mask: u32,
        values: &'static [u32],
    },
    /// The calling instruction is not in this range, whose size is a power of two that divides its start.
    CalledOutside {
        start: u32,
        bytes: u32,
    },
}

/// An instruction. A jump gives the number of instructions to skip, or `None` if the rule does not apply.
struct Step {
    code: u32,
    operand: u32,
    yes: Option<usize>,
    no: Option<usize>,
}

const NEXT: Option<usize> = Some(0);

/// Returns the program. It looks at the number first, so that the kernel can skip it for calls without a rule.
pub(super) fn compile(rules: &[Rule]) -> Vec<sock_filter> {
    let allow = || plain(libc::BPF_RET, libc::SECCOMP_RET_ALLOW);
    let mut steps = vec![load(ARCH), jump(libc::BPF_JEQ, ARCHITECTURE, Some(1), NEXT), allow(), load(NUMBER)];
    for rule in rules {
        let mut body = Vec::from_iter(rule.conditions.iter().flat_map(|condition| condition.steps()));
        body.extend([plain(libc::BPF_RET, libc::SECCOMP_RET_USER_NOTIF), allow()]);
        let last = body.len() - 1;
        for (at, step) in body.iter_mut().enumerate().take(last) {
            let to_last = Some(last - at - 1);
            (step.yes, step.no) = (step.yes.or(to_last), step.no.or(to_last));
        }
        let number = rule.number.try_into().expect("a call number");
        steps.push(jump(libc::BPF_JEQ, number, NEXT, Some(body.len())));
        steps.extend(body);
    }
    steps.push(allow());
    let distance = |skip: Option<usize>| skip.and_then(|it| it.try_into().ok()).expect("a short jump");
    let encode = |step: Step| sock_filter {
        code: step.code.try_into().expect("an opcode"),
        jt: distance(step.yes),
        jf: distance(step.no),
        k: step.operand,
    };
    steps.into_iter().map(encode).collect()
}

impl Condition {
    fn steps(self) -> Vec<Step> {
        let offset = |argument: u8| ARGUMENTS + 8 * u32::from(argument);
        let and = |mask| plain(libc::BPF_ALU | libc::BPF_AND, mask);
        match self {
            Condition::NotNull(argument) => vec![
                load(offset(argument)),
                jump(libc::BPF_JEQ, 0, NEXT, Some(2)),
                load(offset(argument) + 4),
                jump(libc::BPF_JEQ, 0, None, NEXT),
            ],
            Condition::Positive(argument) => vec![
                load(offset(argument)),
                jump(libc::BPF_JEQ, 0, None, NEXT),
                jump(libc::BPF_JSET, 1 << 31, None, NEXT),
            ],
            Condition::AnyBit(argument, bits) => {
                vec![load(offset(argument)), jump(libc::BPF_JSET, bits, NEXT, None)]
            }
            Condition::OneOf { argument, mask, values } => {
                let compare =
                    |(&value, left)| jump(libc::BPF_JEQ, value, Some(left), NEXT.filter(|_| left > 0));
                let comparisons = values.iter().zip((0..values.len()).rev()).map(compare);
                [load(offset(argument)), and(mask)].into_iter().chain(comparisons).collect()
            }
            Condition::CalledOutside { start, bytes } => vec![
                load(INSTRUCTION_POINTER + 4),
                jump(libc::BPF_JEQ, 0, NEXT, Some(3)),
                load(INSTRUCTION_POINTER),
                and(!(bytes - 1)),
                jump(libc::BPF_JEQ, start, None, NEXT),
            ],
        }
    }
}

fn plain(code: u32, operand: u32) -> Step {
    Step { code, operand, yes: NEXT, no: NEXT }
}

fn load(offset: u32) -> Step {
    plain(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, offset)
}

fn jump(test: u32, operand: u32, yes: Option<usize>, no: Option<usize>) -> Step {
    Step { code: libc::BPF_JMP | test, operand, yes, no }
}
