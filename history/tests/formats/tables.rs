//! Histories with one row for each operation: their columns, times, outcomes and values.

use std::convert::identity;

use ordeal_history::formats::Columns;

use super::files::{check_both, file};

const HEADER: &str = "client,op,key,value,result,start,end,status\n";

fn csv(rows: &str) -> String {
    format!("{HEADER}{}\n", rows.replace("; ", "\n"))
}

#[test]
fn the_usual_names_and_spellings_are_recognized() {
    for text in [
        "client,op,key,value,start,end\n1,put,x,a,1,2\n2,get,x,@,3,4\n",
        "Thread ID;Operation;Input;Output;Start Time (ms);End Time (ms)\r\nt1;SET;a;OK;1,5;2\r\nt2;GET;;@;2,25;4\r\n",
        "Run 7\n\n# notes\nf\tvalue\tt_invoke\tt_return\nwrite\ta\t1\t2\n\t\t\t\nread\t@\t3\t4",
        "process, call, arg, return, call_time, return_time\n1, write, a, , 1, 2\n2, read, , @, 3, 4\n",
        "op,value,result,start,end\nwrite,a,ok,1,2\nread,@,ok,3,4\nread,c,timeout,5,6\n",
        "op,value,start,end\rwrite,a,1,2\rread,@,3,4\r",
        "op,value,start,end\nwrite,a,1,2\nend,start,value,op\n4,3,@,read\n",
        r#"{"client":"c1","type":"write","value":"a","timestamp":1,"end":2}
           {"client":"c2","type":"read","result":"@","timestamp":3,"end":4}"#,
        r#"[{"f":"write","value":"a","invoke":1,"complete":2,"type":"ok"},
            {"f":"read","value":"@","invoke":3,"complete":4,"type":"ok"}]"#,
    ] {
        check_both(text, "a", "b", identity);
    }
}

#[test]
fn other_names_can_be_given_and_are_asked_for() {
    let text = "who,what,arg,seen,sent_at,until\n1,7,a,,1,2\n2,8,,@,3,4\n";
    let names = "client=who,op=what,return=until";
    check_both(text, "a", "b", |files| files.columns(&format!("{names},result=seen,op.put=7,op.get=8")));
    file(text).is_refused("no column is known as the return time");
    file(text).columns(names).is_refused("op.put=7");
    file(text).columns(&format!("{names},op.put=7,op.get=8")).is_refused("result.8=seen");
    file(text).columns("key=name").is_refused("the file has only who, what");
    for wrong in
        ["call", "call=", "clal=x", "unit=days", "call=a,start=b", "status.good=1", "key.get=k", "last=1"]
    {
        assert!(wrong.parse::<Columns>().is_err(), "{wrong}");
    }
}

#[test]
fn times_keep_their_nanoseconds() {
    for (column, written, time_ns) in [
        ("start", "1735689600123456789", 1_735_689_600_123_456_789),
        ("start", "1735689600.123456789", 1_735_689_600_123_456_789),
        ("start", "1735689600123.456789", 1_735_689_600_123_456_789),
        ("start", "\"2025-01-01T01:00:00.123456789+01:00\"", 1_735_689_600_123_456_789),
        ("start", "\"2025-01-01 00:00:00.5\"", 1_735_689_600_500_000_000),
        ("start", "2.5e-05", 25_000),
        ("start", "1.7356896005E+09", 1_735_689_600_500_000_000),
        ("start_ms", "12", 12_000_000),
        ("startMicros", "12.5", 12_500),
    ] {
        let field = column.replace("start", "time");
        for text in [
            format!("op,value,{column},end\nread,,{written},{written}\n"),
            format!(r#"{{"op":"read","{column}":{written},"end":{written}}}"#),
            format!(r#"{{"client":3,"type":"invoke","f":"read","{field}":{written}}}"#),
        ] {
            let (imported, _) = file(&text).input.load().unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!(imported.loaded.history.operations[0].invoked_ns, time_ns, "{text}");
        }
    }
}

#[test]
fn equal_times_are_concurrent_except_within_a_client() {
    check_both(&csv("1,put,x,a,,1,2,ok; 2,get,x,,,@,4,ok"), "2", "3", identity);
    check_both(&csv("1,put,x,a,,1,2,ok; @,get,x,,,2,4,ok"), "2", "1", identity);
    // No order of lines could show that each of the last two operations touches the first of the other client.
    let crossed = "1,put,x,a,,1,2,ok; 2,put,y,a,,1,2,ok; 1,get,y,,,@,4,ok; 2,get,x,,,2,4,ok";
    check_both(&csv(crossed), "2", "3", identity);
    let crossed = "1,add,x,1,,1,2,ok; 2,add,y,1,,1,2,ok; 1,read,y,,[],@,4,ok; 2,read,x,,[],2,4,ok";
    for model in ["set", "set-full"] {
        let text = csv(&format!("{crossed}; 1,read,x,,[1],5,6,ok; 1,read,y,,[1],7,8,ok"));
        check_both(&text, "2", "3", |files| files.model(model).promise("linearizable"));
    }
    check_both("op,value,start,end\nput,a,1,2\nget,,@,4\n", "2", "3", identity);
    check_both(&csv("1,put,x,a,,1,@,ok; 1,get,x,,,3,4,ok"), "9", "2", identity);
}

#[test]
fn no_order_is_made_up_for_operations_without_a_client() {
    let text = csv("@,put,x,a,,1,2,ok; @,get,x,,,3,4,ok; 2,get,x,,a,5,6,ok");
    check_both(&text, "", "1", |files| files.promise("sequential"));
}

#[test]
fn an_outcome_is_certain_only_if_the_row_says_so() {
    for (end, status) in [
        ("", "ok"),
        ("0", ""),
        ("-1", ""),
        ("9223372036854775807", ""),
        ("2", "timeout"),
        ("2", "error"),
        ("2", "failed"),
        ("2", "UNAVAILABLE"),
        ("2", "503"),
        ("99", "unknown"),
    ] {
        let text = csv(&format!("1,put,x,a,,1,{end},{status}; 1,get,x,,,3,4,ok; 2,get,x,,@,5,6,ok"));
        check_both(&text, "a", "b", identity);
        check_both(&csv(&format!("2,get,x,,b,1,{end},{status}; 2,get,x,,@,3,4,ok")), "", "b", identity);
    }
    check_both(&csv("1,put,x,a,,1,2,@; 2,get,x,,a,3,4,ok"), "OK", "fail", identity);
    check_both(&csv("1,put,x,a,,1,2,ok; 2,get,x,,,3,4,@; 2,get,x,,a,5,6,ok"), "500", "not_found", identity);
    check_both(
        "op,value,result,start,end\nput,v,,1,2\nget,,@,3,4\nget,,v,5,6",
        "timeout",
        "pending",
        identity,
    );
    for field in [r#""error":"EOF""#, r#""ok":false"#, r#""timed_out":true"#, r#""result":"timeout""#] {
        // The field first appears beyond the sample.
        let reads = "{\"op\":\"get\",\"result\":null,\"start\":1,\"end\":2}\n".repeat(8_000);
        let write =
            r#"{"op":"put","value":1,"start":3,"end":4,@}{"op":"get","result":null,"start":5,"end":6}"#;
        let reads = format!("{{\"op\":\"put\",\"value\":null,\"start\":0,\"end\":0}}\n{reads}");
        check_both(&(reads + write), field, r#""error":null"#, identity);
    }
}

#[test]
fn arguments_and_results_are_those_of_each_model() {
    let with_cas = "op,value,expected,new,result,start,end\nput,1,,,7,1,2\ncas,,1,2,@,3,4\nget,,,,2,5,6\n";
    check_both(with_cas, "True", "false", identity);
    check_both(&csv("1,put,x,1,,1,2,ok; 1,cas,x,\"[1,2]\",,3,4,ok; 2,get,x,,@,5,6,ok"), "2", "1", identity);
    check_both(&csv("1,put,x,1.10,,1,2,ok; 2,get,x,,@,3,4,ok"), "1.10", "1.1", identity);
    check_both(&csv("1,append,x,1,,1,2,ok; 1,append,x,a ,,3,4,ok; 2,get,x,,@,5,6,ok"), "1a ", "1a", identity);
    let queue = csv("a,enqueue,,5,1,1,2,ok; a,enqueue,,6,2,3,4,ok; b,dequeue,,,@,5,6,ok");
    check_both(&queue, "5", "6", |files| files.model("queue"));
    let bank = "op,from,to,amount,result,start,end\ntransfer,0,1,4,ok,1,2\nread,,,,\"[6,@]\",3,4\n";
    check_both(bank, "14", "10", |files| files.model("bank=10,10"));
    let txns = r#"{"client":0,"op":"txn","value":[["append","x",1]],"start":1,"end":2}
        {"client":1,"op":"txn","value":[["r","x",null]],"result":[["r","x",[@]]],"start":3,"end":4}"#;
    check_both(txns, "1", "", |files| files.model("list-append"));
    let ids = csv("a,generate,,,1,1,2,ok; b,generate,,,@,3,4,ok");
    check_both(&ids, "2", "1", |files| files.model("unique-ids"));
}

/// Returns Porcupine's operations, which follow each other, from their inputs and outputs.
fn porcupine(operations: &[[&str; 2]]) -> String {
    let operation = |(at, [input, output]): (usize, &[&str; 2])| {
        format!(r#"{{"ClientId":0,"Input":{input},"Call":{at}1,"Output":{output},"Return":{at}2}}"#)
    };
    format!("[{}]", Vec::from_iter((1..).zip(operations).map(operation)).join(","))
}

#[test]
fn porcupines_examples_are_read_as_go_writes_them() {
    let empty = r#"{"Value":""}"#;
    let store = porcupine(&[
        [r#"{"Op":0,"Key":"x","Value":""}"#, empty],
        [r#"{"Op":1,"Key":"x","Value":"a"}"#, empty],
        [r#"{"Op":2,"Key":"x","Value":"b"}"#, empty],
        [r#"{"Op":0,"Key":"x","Value":""}"#, r#"{"Value":"@"}"#],
    ]);
    check_both(&store, "ab", "a", identity);
    check_both(&store.replace(r#""Op":1"#, r#""Op":"1""#), "ab", "a", identity);
    let get = r#"{"Op":true,"Value":0}"#;
    check_both(
        &porcupine(&[[get, "0"], [r#"{"Op":false,"Value":100}"#, "0"], [get, "@"]]),
        "100",
        "0",
        identity,
    );
    let etcd = porcupine(&[
        [r#"{"Op":0,"Arg1":0,"Arg2":0}"#, r#"{"Ok":false,"Exists":false,"Value":0,"Unknown":false}"#],
        [r#"{"Op":1,"Arg1":3,"Arg2":0}"#, r#"{"Ok":false,"Exists":false,"Value":0,"Unknown":false}"#],
        [r#"{"Op":1,"Arg1":5,"Arg2":0}"#, r#"{"Ok":false,"Exists":false,"Value":0,"Unknown":true}"#],
        [r#"{"Op":2,"Arg1":3,"Arg2":4}"#, r#"{"Ok":@,"Exists":false,"Value":0,"Unknown":false}"#],
        [r#"{"Op":0,"Arg1":0,"Arg2":0}"#, r#"{"Ok":false,"Exists":true,"Value":4,"Unknown":false}"#],
    ]);
    check_both(&etcd, "true", "false", identity);
    let named = porcupine(&[
        [r#"{"Type":"Put","Key":"x","Value":"a"}"#, r#"{"Value":"","Err":"@"}"#],
        [r#"{"Type":"Get","Key":"x","Value":""}"#, r#"{"Value":"","Err":"ErrNoKey"}"#],
    ]);
    check_both(&named, "ErrMaybe", "OK", identity);

    let swapped =
        porcupine(&[[r#"{"Op":0,"Value":"a"}"#, empty], [r#"{"Op":1,"Value":""}"#, r#"{"Value":"@"}"#]]);
    file(&swapped).is_refused("op.put=0");
    check_both(&swapped, "a", "b", |files| files.columns("op.put=0,op.get=1"));
    file(&porcupine(&[["{}", "{}"]])).is_refused("exported fields");
}

#[test]
fn a_model_of_ones_own_gets_what_the_row_holds() {
    let mut files = file("client,op,key,value,result,start,end,lease\n4,Swap,7,\"[1,2]\",old,1,2,30\n");
    files.input.forget_functions().unwrap();
    let swap = files.input.load_untyped().unwrap().operations.remove(0);
    let found = format!("{} {} {} {} {}", swap.client, swap.function, swap.key, swap.argument, swap.result);
    assert_eq!(found, r#"4 Swap 7 [1,2] "old""#);

    let mut files = file(&porcupine(&[[r#"{"Op":"Scan","Start":3,"End":1}"#, r#"{"Type":"done","N":2}"#]]));
    files.input.forget_functions().unwrap();
    let scan = files.input.load_untyped().unwrap().operations.remove(0);
    assert_eq!(format!("{} {}", scan.argument, scan.result), r#"{"Start":3,"End":1} {"Type":"done","N":2}"#);
}

#[test]
fn a_damaged_table_is_refused_at_its_line() {
    for (row, reason) in [
        ("2,get,x,,a,4,3,ok", "line 4, column 1: the times cannot be trusted: the operation returns at 3"),
        ("2,get,x,,a,,3,ok", "line 4, column 1: `start` holds no time"),
        ("2,get,x,,a,soon,3,ok", "`start` is \"soon\""),
        ("2,get,x,,a,2025-01-01T00:00:00Z,,ok", "they mix numbers"),
        ("2,get,x,,a,1735689600000000000,,ok", "55 years after another"),
        ("2,get,x,,a,1.73569E+18,,ok", "a spreadsheet has rounded"),
        ("2,get,x,,a,3", "the row has 6 cells"),
        ("2,get,x,,a,b,3,4,ok", "the row has 9 cells"),
        ("2,get,x,,a,3,4,\"ok\n2,get,x,,b,5,6,ok", "a quote is never closed"),
        ("2,cas,x,1,,3,4,ok", "expected [old, new]"),
    ] {
        let text = csv(&format!("1,put,x,a,,1,2,ok; ; {row}"));
        file(&text).is_refused(reason);
        file(&text.replace('\n', "\r\n")).is_refused(reason);
    }
    let read = r#"{"op":"read","value":@,"start":1,"end":2}"#;
    let torn = format!("{read}\n{{\"op\":\"re");
    file(&torn.replace('@', "1")).is_refused("line 2: the file ends within this row");
    check_both(&torn, "null", "1", |files| files.columns("last=torn"));
    check_both(read, "null", "1", identity);
}
