//! Jobs behave as under Hadoop Streaming: compressed input, patterns, keys, properties and counters.

use std::fs;
use std::process::Command;

use serde_json::json as literal;

use super::Sandbox;
use crate::{execute, json};

/// "bzip2\n" and "deflate\n", compressed by Python's `bz2` and `zlib`.
const BZIP2: &[u8] = b"BZh91AY\x26SY\xef\xdfOR\x00\x00\x01I\x80\x00\x10\x10\x00\x10\
    \x20\x40\x10\x20\x00\x22\x18h0\x05X\x18\x5d\xc9\x14\xe1BC\xbf\x7d\x3dH";
const DEFLATE: &[u8] = b"x\x9cKIM\xcbI\x2cI\xe5\x02\x00\x0e\x1f\x02\xe0";

impl Sandbox {
    fn shell(&self, script: &str) -> String {
        execute(Command::new("sh").args(["-ec", script]).current_dir(self.dir.root())).exits(0).stdout
    }

    fn take_text(&self) -> Vec<String> {
        self.take_output().into_iter().map(|part| String::from_utf8(part).unwrap()).collect()
    }
}

#[test]
fn compressed_input_is_decompressed_or_refused() {
    let sandbox = Sandbox::new(&[b"plain\n"]);
    sandbox.shell("(echo one | gzip; printf two | gzip) > in/c.gz; : > in/d.gz");
    fs::write(sandbox.dir.path("in/a.bz2"), BZIP2.repeat(2)).unwrap();
    fs::write(sandbox.dir.path("in/b.deflate"), DEFLATE).unwrap();
    sandbox.run("cat", "NONE", "--split-size=8").exits(0);
    assert_eq!(sandbox.take_text(), ["plain\n", "bzip2\nbzip2\n", "deflate\n", "one\ntwo\n", ""]);

    for name in ["in/a.bz2", "in/b.deflate", "in/c.gz"] {
        let whole = fs::read(sandbox.dir.path(name)).unwrap();
        fs::write(sandbox.dir.path(name), &whole[..whole.len() - 6]).unwrap();
        sandbox.run("cat", "cat", "--attempts=1").exits(1).reports_error(name);
        fs::write(sandbox.dir.path(name), whole).unwrap();
    }
    sandbox.shell("mv in/c.gz in/c.zst");
    sandbox.run("cat", "cat", "").exits(3).reports_error("c.zst");
    sandbox.shell("mv in/c.zst in/c.log");
    let gzip = "-D mapred.output.compress=true -D mapred.output.compression.codec=org.apache.hadoop.io.compress.GzipCodec";
    sandbox.run("cat", "tail -n 1", gzip).exits(0).stderr_has("c.log looks compressed");
    assert_eq!(sandbox.shell("gzip -dc out/part-00000.gz | wc -l"), "1\n");
}

#[test]
fn patterns_select_the_input() {
    let sandbox = Sandbox::new(&[]);
    sandbox.shell(
        "mkdir -p in/x/deep; cd in; for f in a1 a2 b1 _a3 'c[1]' x/y x/deep/z; do echo \"$f\" > \"$f\"; done",
    );
    let run =
        |flags: &str| execute(&mut sandbox.mr(&format!("run --mapper=cat --reducers=0 --input {flags}")));
    for (flags, expected) in [
        ("in/[a", None),
        ("in/*a? in/c[1]", Some("a1\na2\nc[1]\n")),
        ("in/[^a]1,i?/{a2,x/{y,none}}", Some("b1\na2\nx/y\n")),
        ("in/x* -D mapreduce.input.fileinputformat.input.dir.recursive=true", Some("x/deep/z\nx/y\n")),
        ("in/x*", None),
        ("in/a*,in/none*", None),
    ] {
        run(flags).exits(if expected.is_some() { 0 } else { 3 });
        assert_eq!(expected.map(|_| sandbox.take_text().concat()).as_deref(), expected, "{flags}");
    }
}

#[test]
fn keys_are_split_sorted_and_partitioned_as_in_hadoop() {
    let fields = "-D stream.map.output.field.separator=. -D stream.num.map.output.key.fields=2 \
        -D map.output.key.field.separator=. --partitioner=org.apache.hadoop.mapred.lib.KeyFieldBasedPartitioner \
        -D mapreduce.partition.keypartitioner.options=-k1,1 -D mapreduce.job.reduces=2 --combiner=cat \
        -D mapred.output.key.comparator.class=org.apache.hadoop.mapred.lib.KeyFieldBasedComparator \
        -D mapreduce.partition.keycomparator.options=-k2,2nr";
    for (input, flags, expected) in [
        ("a\x01\t1\na\t2\na b\t3\na\n\n", "", &["\t\na\t\na\t2\na\x01\t1\na b\t3\n"][..]),
        // `Text.hashCode` is 128 for "a", and 129 for "b".
        ("b\t1\na\t2\n", "-D mapred.reduce.tasks=2", &["a\t2\n", "b\t1\n"]),
        ("a.9.x\nb.1.y.z\na.10.x\nb.2\n", fields, &["b.2\t\nb.1\ty.z\n", "a.10\tx\na.9\tx\n"]),
        ("b\t1\na\n", "-D mapreduce.output.textoutputformat.separator=,", &["a,\nb,1\n"]),
        ("b\na\n", "-D mapreduce.job.reduces=0 --combiner=false", &["b\na\n"]),
    ] {
        let sandbox = Sandbox::new(&[input.as_bytes()]);
        sandbox.run("cat", "cat", flags).exits(0);
        assert_eq!(sandbox.take_text(), expected, "{flags}");
    }
}

#[test]
fn properties_reach_the_programs_or_are_refused() {
    let sandbox = Sandbox::new(&[b"line\n"]);
    for property in [
        "stream.map.output=typedbytes",
        "mapreduce.job.inputformat.class=Mine",
        "mapreduce.job.output.key.comparator.class=Mine",
        "mapreduce.partition.keycomparator.options=-k0",
        "mapreduce.job.reduces=many",
        "stream.map.output.field.separator=",
        "mapred.output.compress=true",
        "nameless",
    ] {
        sandbox.run("cat", "cat", &format!("-D {property}")).exits(2);
    }
    assert!(!sandbox.dir.path("out").exists());
    let flags =
        "-D my.limit=3 -Dmapred.job.name=count --cmdenv=MODE=fast -D stream.non.zero.exit.is.failure=false";
    sandbox.run("echo $my_limit $mapreduce_job_name $MODE; exit 1", "NONE", flags).exits(0);
    assert_eq!(sandbox.take_text(), ["3 count fast\n"]);
}

#[test]
fn counters_sum_over_the_committed_attempts() {
    let sandbox = Sandbox::new(&[b"a\n", b"b\n"]);
    let mapper = "yes reporter:counter:Words,seen,2 | head -n 5000 >&2; echo reporter:status:busy >&2; ! mkdir first 2>&-";
    let result = sandbox.run(mapper, "printf reporter:counter:Words,left,-1 >&2", "").exits(0);
    let status = json(&result.stdout);
    assert_eq!(
        (&status["failed_attempts"], &status["counters"]),
        (&literal!(1), &literal!({"Words": {"seen": 20_000, "left": -1}}))
    );
    assert!(!result.stderr.contains("wrote to stderr"), "{}", result.stderr);
}
