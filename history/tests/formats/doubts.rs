//! A table that could be read in several ways gets no verdict until its doubts are settled, and usual ones have none.

use std::convert::identity;

use ordeal_history::Verdict::{Invalid, Valid};

use super::files::{Files, check_both, file};

/// Returns CSV whose rows follow each other in time. They are separated by `; `.
fn csv(header: &str, rows: &str) -> String {
    let row = |(at, row): (usize, &str)| format!("{at}1,{at}2,{row}\n");
    format!("start,end,{header}\n{}", String::from_iter((1..).zip(rows.split("; ")).map(row)))
}

/// Likewise for JSON lines, in which `'` stands for a quote.
fn json(rows: &[&str]) -> String {
    let row = |(at, row): (usize, &&str)| format!("{{'start':{at}1,'end':{at}2,{row}}}\n");
    String::from_iter((1..).zip(rows).map(row)).replace('\'', "\"")
}

/// Checks that a text is refused with these assumptions, and that they give both verdicts.
#[track_caller]
fn assert_doubt(text: &str, assumptions: &str, valid: &str, invalid: &str) {
    assert_eq!(file(&text.replace('@', valid)).settle().as_deref(), Some(assumptions), "{text}");
    check_both(text, valid, invalid, |files| files.columns(assumptions));
}

#[test]
fn a_cas_counts_only_if_its_answer_says_so() {
    let rows = "put,1,,,; cas,,1,2,@; get,2,,,";
    for column in ["swapped", "applied", "result.x"] {
        let text = csv(&format!("op,value,from,to,{column}"), rows);
        match column {
            "result.x" => assert_doubt(&text, "result.cas=result.x", "true", "false"),
            _ => check_both(&text, "true", "false", identity),
        }
    }
    assert_doubt(
        &csv("op,value,from,to,ok", "put,1,,,true; cas,,5,2,false; get,@,,,true"),
        "result.cas=ok",
        "1",
        "2",
    );
    assert_doubt(
        &csv("op,value,old,new,found_value", "put,a,,,; cas,,@,b,a; get,b,,,"),
        "previous.cas=found_value",
        "a",
        "c",
    );
    let omitted = json(&[
        "'op':'put','value':1",
        "'op':'cas','old':1,'new':2,'swapped':true",
        "'op':'cas','old':1,'new':3",
        "'op':'get','value':@",
    ]);
    check_both(&omitted, "2", "3", identity);
    assert_doubt(&json(&["'op':'cas','value':1", "'op':'get','value':@"]), "omitted=expected", "1", "null");
    check_both(&csv("op,value,old,status", "put,a,,ok; cas,b,@,mismatch; get,a,,ok"), "c", "a", identity);
}

#[test]
fn the_result_of_a_read_is_in_one_column() {
    check_both(&csv("op,value,result", "put,a,; get,a,a; get,a,@"), "a", "", identity);
    assert_doubt(&csv("op,value,result", "put,a,; get,@,"), "result.get=value", "a", "b");
    assert_doubt(&csv("op,value,id,seen", "put,a,1,; get,x,2,a; get,y,3,@"), "result.get=seen", "a", "");
    let unusual = json(&["'id':1,'op':'put','sent_text':'a'", "'id':2,'op':'get','seen_text':'@'"]);
    assert_doubt(&unusual, "value=sent_text,result.get=seen_text", "a", "b");
    assert_doubt(
        &csv("op,value,result", "put,a,fine; get,a,fine; get,@,fine"),
        "status=result,status.ok=fine",
        "a",
        "b",
    );
}

#[test]
fn objects_are_columns() {
    for [put, get] in [
        ["'op':'set','value':'a','result':{'type':'ok'}", "'op':'get','result':{'type':'value','value':'@'}"],
        ["'op':{'Put':'a'},'result':'Ok'", "'op':'Get','result':{'ReadOk':'@'}"],
        ["'op':{'Put':{'key':'k','value':'a'}}", "'op':{'Get':{'key':'k'}},'result':{'Ok':'@'}"],
        ["'kind':{'tag':'Write','value':'a'}", "'kind':{'tag':'Read'},'result':{'tag':'Value','value':'@'}"],
        ["'op':'put','value':{'x':1},'output':{}", "'op':'get','output':{'found':true,'value':{'x':@}}"],
    ] {
        let (valid, invalid) = if put.contains("'x'") { ("1", "2") } else { ("a", "b") };
        check_both(&json(&[put, get]), valid, invalid, identity);
    }
    let deep = json(&["'op':'put','value':'a'", "'op':'get','body':{'data':{'text':'@','etag':5}}"]);
    check_both(&deep, "a", "b", |files| files.columns("result=body.data.text,ignore=body.data.etag"));
}

#[test]
fn a_word_without_a_meaning_is_a_doubt() {
    let text = |status: &str| csv("op,value,status", &format!("put,a,ok; put,b,{status}; get,@,ok"));
    for success in ["acknowledged", "ACKED", "STORED", "201"] {
        check_both(&text(success), "b", "a", identity);
    }
    for error in ["ErrWrongLeader", "ERROR: timeout", "connection reset"] {
        check_both(&text(error), "a", "c", identity);
        check_both(&csv("op,value,result", &format!("put,a,OK; put,b,{error}; get,,@")), "a", "c", identity);
    }
    assert_doubt(&text("LATER"), "status.unknown=LATER", "a", "c");
    assert_doubt(&text(""), "status.unknown=", "a", "c");
    assert_doubt(&text("\"busy, try 17\""), r"status.unknown=busy\, try *", "a", "c");
    check_both(&text("LATER"), "a", "b", |files| files.columns("status.fail=LATER"));
    assert_doubt(&csv("op,value,status", "put,a,0; get,@,0"), "status.ok=0", "a", "");
    assert_doubt(
        &csv("op,value,result", "put,a,+DONE!; put,b,SAVED; get,,@"),
        "status.unknown=SAVED",
        "a",
        "c",
    );
    assert_doubt(
        &csv("op,value,error", "@,a,; get,,key 7 not found"),
        "status.absent=key *",
        "delete",
        "put",
    );
    assert_doubt(&csv("op,value", "store,a; fetch,a; fetch,@"), "op.put=store,op.get=fetch", "a", "b");
    file(&csv("op,value", "push,a; pop,a")).is_refused("--model queue");
    check_both(&csv("op,value", "put,a; kill,n1; get,@"), "a", "n1", |files| files.columns("op.skip=kill"));
}

#[test]
fn only_a_column_that_could_matter_is_a_doubt() {
    for (column, cells) in [
        ("op_id", ["1", "2", "3"]),
        ("ServedBy", ["n1", "n2", "n1"]),
        ("latency_us", ["9", "9", "7"]),
        ("db", ["etcd", "etcd", "etcd"]),
        ("wall", ["2025-01-01T00:00:01Z", "2025-01-01T00:00:02Z", "2025-01-01T00:00:03Z"]),
        ("reason", ["", "slow", ""]),
    ] {
        let [first, second, third] = cells;
        let rows = format!("put,a,ok,{first}; put,b,timeout,{second}; get,@,ok,{third}");
        check_both(&csv(&format!("op,value,status,{column}"), &rows), "a", "c", identity);
    }
    assert_doubt(&csv("op,value,ttl", "put,a,30; get,@,"), "ignore=ttl", "a", "b");
    assert_doubt(&csv("op,value,slot", "put,a,x; put,b,y; get,b,y; get,@,x"), "key=slot", "a", "");
    assert_doubt(&csv("op,value,addr", "put,a,1; put,b,2; get,b,2; get,@,1"), "key=addr", "a", "c");
    assert_doubt(&csv("op,value,note", "put,a,; put,b,timeout; get,@,"), "error=note", "a", "c");
    assert_doubt(&csv("op,value,kept", "put,a,; put,b,false; get,@,"), "ignore=kept", "b", "a");
    // It first appears beyond the sample.
    let reads = vec!["'op':'get','value':null"; 8_000];
    assert_doubt(
        &json(&[&reads[..], &["'op':'put','value':1,'ttl':5", "'op':'get','value':@"]].concat()),
        "ignore=ttl",
        "1",
        "2",
    );
    let sums = csv("op,value,result", "add,1,5; read,,1");
    assert_eq!(file(&sums).model("counter").settle().as_deref(), Some("ignore.add=result"));
}

#[test]
fn a_code_means_what_porcupines_examples_do_only_with_their_fields() {
    let text = json(&[
        "'Input':{'Op':1,'Key':'k','Value':'a'},'Output':{'Value':''}",
        "'Input':{'Op':2,'Key':'k','Value':''},'Output':{'Value':''}",
        "'Input':{'Op':0,'Key':'k','Value':''},'Output':{'Value':'@'}",
    ]);
    assert_doubt(&text, "op.delete=2", "", "a");
    let flat = csv("kind,value", "1,a.; 2,b.; 0,a.b.; 2,c.; 0,@");
    assert_doubt(&flat, "op.put=1,op.append=2,op.get=0", "a.b.c.", "a.b.");
}

#[test]
fn a_put_succeeds_only_on_the_version_that_it_expects() {
    let put = |value: &str, version: &str, error: &str| {
        format!(
            "'Input':{{'Op':1,'Key':'k','Value':'{value}','Version':{version}}},'Output':{{'Value':'','Version':0,'Err':'{error}'}}"
        )
    };
    let get = |value: &str, version: &str| {
        format!(
            "'Input':{{'Op':0,'Key':'k','Value':'','Version':0}},'Output':{{'Value':'{value}','Version':{version},'Err':'OK'}}"
        )
    };
    let first = put("a", "0", "OK");
    check_both(&json(&[&first, &put("b", "@", "OK")]), "1", "0", identity);
    check_both(&json(&[&first, &put("b", "@", "ErrVersion"), &get("a", "1")]), "0", "1", identity);
    check_both(&json(&[&first, &put("b", "0", "ErrVersion"), &get("@", "1")]), "a", "b", identity);
    check_both(&json(&[&first, &put("b", "1", "ErrMaybe"), &get("b", "@")]), "2", "1", identity);
    assert_doubt(&json(&[&first, &get("a", "7"), &put("b", "@", "OK")]), "versions=increase", "7", "0");
    assert_doubt(&csv("op,value,version", "put,a,0; put,b,@"), "version=version", "1", "0");
}

#[test]
fn a_cell_is_text_until_the_model_asks_for_a_number() {
    check_both(&csv("op,value", "put,1.5; put,1.5.0; get,@"), "1.5.0", "1.5", identity);
    check_both(&csv("op,value", "put,1.0; put,1; get,@"), "1", "1.0", identity);
    check_both(&csv("op,value", "put,true; put,True; get,@"), "True", "true", identity);
    check_both(&csv("op,value", "append,3.0; append,NA; append,3.1; get,@"), "3.0NA3.1", "3.03.1", identity);
    check_both(&csv("op,key,value", "put,1,a; put,1.0,b; get,1,@"), "a", "b", identity);
    check_both(&csv("op,value,result", "add,2.0,; read,,@"), "2", "3.0", |files| files.model("counter"));
    check_both(&csv("op,value,result", "add,2.50,; read,,@"), "[2.5]", "[]", |files| files.model("set"));
    assert_doubt(&csv("op,value,result", "put,2,; get,,@"), "number=result", "2.0", "3.0");
    check_both(&csv("op,value,result", "get,None,@; put,a,None"), "NOT_FOUND", "b", identity);
    check_both(&csv("op,value,result", "put,missing,; get,,@"), "missing", "None", identity);
    assert_doubt(&csv("op,value", "put,NA; get,@"), "literal=NA", "NA", "");
    check_both(&csv("op,value", "put,a; put,None; get,@"), "", "a", |files| files.columns("absent=None"));
}

#[test]
fn a_last_row_without_a_line_end_is_a_doubt_if_more_could_follow() {
    let cut = |text: String| text.trim_end().to_owned();
    let mut torn = file(&cut(csv("op,value", "put,12; put,123; get,123; get,12")));
    assert_eq!((torn.settle().as_deref(), torn.check()), (Some("last=torn"), Ok(Valid)));
    assert_eq!(torn.columns("last=whole").check(), Ok(Invalid));
    assert_doubt(&cut(csv("op,value", "append,a; get,@")), "last=whole", "a", "b");
    check_both(&cut(csv("op,value", "put,a; put,b; get,@")), "b", "a", identity);
    check_both(&cut(csv("op,value,status", "put,a,ok; get,@,ok")), "a", "b", identity);
    // The torn write may have taken effect.
    assert_doubt("start,op,value,end,status\n5,get,@,6,ok\n1,put,a,2", "last=torn", "a", "b");
}

#[test]
fn operations_may_be_an_array_in_a_document() {
    let rows = json(&["'op':'put','value':1", "'op':'get','value':@"]).replace("}\n{", "},{");
    let faults = r#""faults":[{"kind":"kill","node":1}]"#;
    check_both(
        &format!(r#"{{"type":"register",{faults},"run":{{"ops":[{rows}]}},"seed":1}}"#),
        "1",
        "2",
        identity,
    );
    assert_doubt(&format!(r#"{{"ops":[{rows}],"warm_up":[{rows}]}}"#), "rows=ops", "1", "2");
    let read = json(&["'op':'get','value':@"]);
    check_both(&format!(r#"{{"initial":5,"ops":[{read}]}}"#), "5", "null", identity);
    file(&format!(r#"{{"ops":[{rows}]}}"#).replace('@', "1").repeat(2)).is_refused("another document");
    file(&format!(r#"{{"ops":[{rows}]}}"#).replace('@', "1")).columns("rows=opps").is_refused("rows=opps");
}

#[test]
fn a_duration_can_stand_for_the_return_time() {
    assert_doubt(
        "op,value,start_ms,latency_us\nput,a,10,@\nget,,12,100\n",
        "duration=latency_us",
        "2500",
        "1500",
    );
}

#[test]
fn the_files_of_one_history_share_their_mapping() {
    let writes = "client,op,value,start,end\n1,put,timeout,1,2\n1,put,b,3,4\n";
    let reads = "client,op,value,start,end\n2,get,timeout,5,6\n";
    assert_eq!(Files::of(&[writes, reads]).check(), Ok(Invalid));
}
