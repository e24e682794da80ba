use super::*;

/// The rows such as `A=1 B=2|A=3 B=4` and the warnings, or the error.
fn read(source: Source, argument: &str) -> Result<(String, String), String> {
    let mut sweep = Sweep::default();
    let warnings = sweep.add(source, argument, &["used"]).map_err(|problem| problem.to_string())?;
    let row = |row: Row| Vec::from_iter(row.iter().map(|(name, value)| format!("{name}={value}"))).join(" ");
    Ok((Vec::from_iter(sweep.rows().map(row)).join("|"), warnings.join("\n")))
}

fn read_file(source: Source, contents: impl AsRef<[u8]>) -> Result<(String, String), String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, contents).unwrap();
    let name = if matches!(source, Source::Lines) { "X=" } else { "" };
    read(source, &format!("{name}{}", file.path().display()))
}

/// An empty `part` expects no message.
#[track_caller]
fn assert_says(message: &str, part: &str) {
    assert!(message.contains(part) && message.is_empty() == part.is_empty(), "{message:?} should say {part:?}");
}

#[test]
fn ranges_are_expanded_and_everything_else_is_text() {
    for (list, expected) in [
        ("1..3,7", "1|2|3|7"),
        ("08..10", "08|09|10"),
        ("0..10..5", "0|5|10"),
        ("-1..1", "-1|0|1"),
        ("3..1", "3|2|1"),
        ("5..0..-2", "5|3|1"),
        ("4..4", "4"),
        ("-0.1..0.3..0.2", "-0.1|0.1|0.3"),
        ("0..1..0.5", "0.0|0.5|1.0"),
        ("../a,../1,..,main..dev", "../a|../1|..|main..dev"),
        ("007, 1e-3,$$,$(HOME),a=b", "007|1e-3|$$|$(HOME)|a=b"),
        (r#""a,b",""," ""q""","1..2""#, r#"a,b|| "q"|1..2"#),
    ] {
        let (rows, warnings) = read(Source::List, &format!("X={list}")).unwrap();
        assert_eq!((rows.replace("X=", "").as_str(), warnings.as_str()), (expected, ""));
    }
    for list in ["X=1-5", "X=*.wav", "X=1 2 3", "X=a..e"] {
        assert_says(&read(Source::List, list).unwrap().1, "one value");
    }
}

#[test]
fn a_list_that_may_mean_something_else_is_rejected() {
    for (arguments, cause) in [
        ("X= X=a, X=a,,b", "is empty"),
        ("X=0.1..0.5 X=1.. X=..5 X=1...5 X=1..5..0 X=1..5..-1 X={1..5} X=1e-5..1e-3", "invalid range"),
        ("X=1..9999999999999999999999999999999999999999", "18 digits"),
        ("X=0..100000 X=1..60000,1..60000 X=-999999999999999999..999999999999999999", "limit is 100000"),
        (r"X=[1,2] X=a\,b X='a,b'", "cut off"),
        ("X=\"a,b", "not closed"),
        ("X=a\nb", "--each-line"),
        ("X", "NAME=VALUES"),
        ("=1 1X=1 a-b=1", "not a variable name"),
        ("PATH=1 JOB_COMPLETION_INDEX=1 JOB_COMPLETIONS=1", "reserved"),
    ] {
        arguments.split(' ').for_each(|argument| assert_says(&read(Source::List, argument).unwrap_err(), cause));
    }
}

#[test]
fn a_table_as_spreadsheets_save_it_gives_the_same_tasks() {
    for (text, warning) in [
        ("a,b\nx,007\né,z", ""),
        ("\u{feff} a , \"b\" \n x, 007\n\"é\",\"z\"\n\x1a", ""),
        ("sep=,\na,b\nx,007\né,z\n", ""),
        ("\n,,\na,b,,\nx,007,,\n,,,\n \né,z\n,,\n", ""),
        (",a,b\n,x,007\n,é,z\n", ""),
        ("Samples\na,b\nx,007\né,z\n", "line 2 is the header (a, b)"),
        ("March run,\n\"By me, today\",\n,\na,b\nx,007\né,z\n", "line 4 is the header (a, b)"),
    ] {
        for (delimiter, end) in [(",", "\n"), (";", "\r\n"), ("\t", "\r")] {
            let text = text.replace(',', delimiter).replace('\n', end);
            let utf16 = Vec::from_iter(format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes));
            for bytes in [text.as_bytes(), &utf16] {
                let (rows, warnings) = read_file(Source::Table, bytes).expect(&text);
                assert_eq!(rows, "a=x b=007|a=é b=z", "{text:?}");
                assert_says(&warnings, warning);
            }
        }
    }
}

#[test]
fn an_ambiguous_table_is_read_as_text_with_a_warning() {
    for (text, expected, warning) in [
        ("a\nx\ny\n", "a=x|a=y", ""),
        ("a;;\nx;;\n", "a=x", ""),
        ("used\nx;y\nz;w\n", "used=x;y|used=z;w", ""),
        ("a,b\n\"x,\n\ny\",p;q;r\n", "a=x,\n\ny b=p;q;r", ""),
        ("a;b\n0,1;0,2\n", "a=0,1 b=0,2", "line 2: \"0,1\""),
        ("Samples\n\na\nx\n", "Samples=a|Samples=x", "line 1 is the header"),
        ("Samples\nused\nx\n", "Samples=used|Samples=x", "line 1 is the header"),
        ("a,b\n,kg\nx,1\n", "a= b=kg|a=x b=1", "line 2 becomes a task"),
        ("a,b\nx,1\ny,\n", "a=x b=1|a=y b=", ""),
        ("a,b\nx,1\nTotal,1\n", "a=x b=1|a=Total b=1", "line 3 becomes a task"),
        ("a,b\nx,1\nBy me,\n", "a=x b=1|a=By me b=", "line 3 becomes a task"),
    ] {
        let (rows, warnings) = read_file(Source::Table, text).expect(text);
        assert_eq!(rows, expected);
        assert_says(&warnings, warning);
    }
}

#[test]
fn a_header_that_may_be_a_title_or_a_row_gets_a_warning() {
    for (tables, warning) in [
        ("Samples|name|ann|bob Samples|run|s1|s2 Inputs|audio|a.wav|b.wav Samples|USED|x", "line 2 becomes a task"),
        ("Samples|March|used|x Samples|March|sample_id|x|y", "line 3 becomes a task"),
        ("s1|s2|s3 SRR19|SRR204 resnet50|vgg16|vit run_a|run_b ann,control|bob,treated|eve,control", "gets no task"),
        ("name|ann|bob Fruit|apple|pear sample|s1|s2 model|baseline|resnet50|vgg16 used|name|s1|s2", ""),
        ("variant|baseline|v1|v2 BRANCH|main|feat/x|fix/y id,lang|it,Italian gene1,gene2|TP53,BRCA1", ""),
        ("read1,read2|a1.fq,a2.fq x1,lr|x2,0.1 town,land|Oslo,Norway|Rome,Italy X|a|b", ""),
    ] {
        for table in tables.split(' ') {
            assert_says(&read_file(Source::Table, table.replace('|', "\n")).expect(table).1, warning);
        }
    }
}

#[test]
fn a_variable_that_nothing_sets_is_found() {
    for (script, expected) in [
        ("greet --name=$name", Some("name")),
        ("echo $SET $HOME $(date) $JOB_COMPLETIONS", None),
        ("a=1; for b in x; do read -r c; echo $a $b $c; done", None),
    ] {
        assert_eq!(mistakes::undefined(&["sh", "-c", script].map(str::to_owned), &["SET".to_owned()]), expected);
    }
}

#[test]
fn an_invalid_table_is_rejected_with_its_cause_and_line() {
    for (bytes, cause) in [
        (&b",,\n"[..], "no values"),
        (b"a,b\n", "line 1: the header has no rows"),
        (b"a,b\n\"1\n\",2\n\n3\n", "line 5: the number of fields is 1"),
        (b"a,b\nx,y,z\np,q,r\n", "line 2: the number of fields is 3"),
        (b"a,b\n0,1,\n", "line 2: the number of fields is 3"),
        (b"lr\n0,1\n0,2\n", "line 2: the number of fields is 2"),
        (b"used\nSmith,John\nDoe,Jane\n", "line 2: the number of fields is 2"),
        (b"a,b\r1,\"2\r3,4\r", "line 2: a quote"),
        (b"a,b\n1,\"2\n3,\"4\"\n", "line 2: a quote"),
        (b"a,b\n1,2\n\xef\xbb\xbfa,b\n", "line 3: the header is repeated"),
        (b"a,a\n1,2\n", "line 1: the name a is used twice"),
        (b"sample id;b\nx;y\nz;w\n", "line 1: \"sample id\" is not"),
        (b"sample id\nx\ny\n", "line 1: \"sample id\" is not"),
        (b",a,b\n0,x,y\n", "line 2: column 1 has a value, but no name"),
        (b"a\rx\rcaf\xe9\r", "line 3, column 4: the text is not valid UTF-8"),
        (b"PK\x03\x04\0", ".xlsx"),
    ] {
        assert_says(&read_file(Source::Table, bytes).unwrap_err(), cause);
    }
    assert_says(&read(Source::Table, "/dev/zero").unwrap_err(), "larger than 32 MiB");
}

#[test]
fn a_file_may_come_from_any_editor() {
    for bytes in text_file::samples::saved_forms("a\né\n") {
        assert_eq!(read_file(Source::Table, &bytes).unwrap().0, "a=é");
        assert_eq!(read_file(Source::Lines, &bytes).unwrap().0, "X=a|X=é");
    }
    assert_says(&read_file(Source::Lines, b"a\n#\xe9\n").unwrap_err(), "line 2, column 2: the text is not valid UTF-8");
    assert_says(&read_file(Source::Lines, b"a\0\n\0").unwrap_err(), "UTF-16 without a byte order mark");
}

#[test]
fn lines_are_not_interpreted() {
    let (rows, warnings) = read_file(Source::Lines, "\u{feff}a,\"b\r\n\r\n1..3\r\nc ").unwrap();
    assert_eq!(rows, "X=a,\"b|X=1..3|X=c ");
    assert_says(&warnings, "line 4");
    assert_says(&read_file(Source::Lines, " \n").unwrap_err(), "no values");
}

#[test]
fn a_reference_that_will_not_work_gets_a_warning() {
    let args = SweepArgs(["LR=0.1", "FILE=a b"].map(|it| (Source::List, it.to_owned())).into());
    let sweep = Sweep::read(&args, &[], false).unwrap();
    for (command, warning) in [
        ("train|$(LR)|$(FILE)|$LRS|$(JOB_COMPLETIONS)", ""),
        ("bash|-ec|train $LR $(LR) $(date) $((LR))", ""),
        ("train|--lr=$(RL)", "$(RL) is not replaced"),
        ("sh|-c|train $(lr)", "$(lr) is not replaced"),
        ("train|-c|config|rate ${LR}", "write '$(LR)'"),
        ("sh|-c|train $lr", "case-sensitive"),
        ("publish|-c|$LR", "write '$(LR)'"),
        ("sh|train.sh|$LR", "write '$(LR)'"),
        ("sh|-c|cat $(FILE)", "write \"$FILE\""),
    ] {
        let command = Vec::from_iter(command.split('|').map(str::to_owned));
        assert_says(&String::from_iter(mistakes::find(&sweep, &command, &[])), warning);
    }
}
