use std::sync::{Arc, Mutex};

use super::*;

/// Captured output of a command.
#[derive(Clone, Default)]
pub(crate) struct Sink(Arc<Mutex<Vec<u8>>>);

impl Sink {
    pub(crate) fn text(&self) -> String {
        let bytes = self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(std::sync::PoisonError::into_inner).extend(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns a printer, and the buffers for its stdout and stderr.
pub(crate) fn printer(format: Option<&str>, quiet: bool) -> (Printer, Sink, Sink) {
    let out = Sink::default();
    let err = Sink::default();
    let format = format.map(Format::parse);
    let printer = Printer::into(format, quiet, Box::new(out.clone()), Box::new(err.clone()));
    (printer, out, err)
}

/// Renders a list in that format.
pub(crate) fn render_list(list: &List, format: &str) -> String {
    let (mut printer, out, _) = printer(Some(format), false);
    printer.list(list).unwrap();
    out.text()
}

/// Renders an object through that template, as `inspect` does.
pub(crate) fn render_object(object: &Value, format: &str) -> Result<String, String> {
    let (mut printer, out, _) = printer(Some(format), false);
    printer.object(object).map_err(|error| error.to_string())?;
    Ok(out.text())
}

static KIND: ListKind = ListKind {
    table: "{{.ID}} {{if .Self}}*{{else}} {{end}}\t{{.Name}}\t{{.Ports}}",
    headers: &[("ID", "ID"), ("Name", "NAME"), ("Ports", "PORTS")],
    raw: &[("id", "{{.ID}}"), ("name", "{{.Name}}")],
    quiet: "{{.ID}}",
    config_key: "nodesFormat",
};

fn list() -> List {
    let labels = [("com.x.tier-a".to_owned(), "db".to_owned())].into();
    let row = |id: &str, name: &str, it: bool| {
        let row =
            Row::new([("ID", id.to_owned()), ("Name", name.to_owned()), ("Ports", String::new())]);
        row.with("Self", it).labels(&labels)
    };
    let second = row("2", "b", false).in_tables("Name", r" \_ b".into());
    List::new(&KIND, vec![row("1", "a-long-name", true), second])
}

#[test]
fn every_shape_is_dockers() {
    for (format, expected) in [
        ("", "ID        NAME          PORTS\n1 *       a-long-name\n2          \\_ b\n"),
        ("table", "ID        NAME          PORTS\n1 *       a-long-name\n2          \\_ b\n"),
        (
            "table {{.Name}}\\t{{.Label \"com.x.tier-a\"}}",
            "NAME          tier a\na-long-name   db\n \\_ b         db\n",
        ),
        ("table {{upper .Name}}", "NAME\nA-LONG-NAME\n \\_ B\n"),
        ("{{.ID}}:{{.Name}}", "1:a-long-name\n2:b\n"),
        ("{{.Labels}}", "com.x.tier-a=db\ncom.x.tier-a=db\n"),
        ("raw", "id: 1\nname: a-long-name\n\nid: 2\nname: b\n\n"),
    ] {
        assert_eq!(render_list(&list(), format), expected, "{format}");
    }
    let json = render_list(&list(), "json");
    let first: Value = serde_json::from_str(json.lines().next().unwrap()).unwrap();
    assert_eq!(first["Self"], true);
    assert_eq!(first["Name"], "a-long-name");
}

#[test]
fn empty_table_prints_header() {
    assert_eq!(render_list(&List::new(&KIND, Vec::new()), "table"), "ID        NAME      PORTS\n");
}

#[test]
fn quiet_prints_ids_and_leaves_templates_alone() {
    for (format, expected) in [(None, "1\n2\n"), (Some("table"), "1\n2\n"), (Some("x"), "x\nx\n")] {
        let (mut printer, out, _) = printer(format, true);
        printer.list(&list()).unwrap();
        assert_eq!(out.text(), expected);
    }
}

#[test]
fn the_users_default_format_is_used_unless_quiet() {
    let defaults = Defaults::parse(r#"{"nodesFormat": "{{.Name}}", "auths": {}}"#);
    let (mut printer, out, _) = printer(None, false);
    printer.defaults = defaults.clone();
    printer.list(&list()).unwrap();
    assert_eq!(out.text(), "a-long-name\nb\n");

    let (mut printer, out, _) = self::printer(None, true);
    printer.defaults = defaults;
    printer.list(&list()).unwrap();
    assert_eq!(out.text(), "1\n2\n");
}

#[test]
fn unknown_column_error_lists_valid_fields() {
    for format in ["{{.Nope}}", "table {{.ID}}\t{{.Nope}}"] {
        let (mut printer, out, _) = printer(Some(format), false);
        let refusal = printer.list(&list()).unwrap_err().to_string();
        assert!(refusal.starts_with("template parsing error: "), "{refusal}");
        let named =
            "can't evaluate field Nope in an object: there are ID, Labels, Name, Ports, Self";
        assert!(refusal.ends_with(named), "{refusal}");
        assert_eq!(out.text(), "");
    }
}

/// A row with two visible fields and an unset one.
fn found() -> [Value; 1] {
    let unset = serde_json::json!({"Gone": ""});
    let spec = serde_json::json!({"Name": "web"});
    [serde_json::json!({"ID": "1", "Spec": spec, swarm_template::UNSET: unset})]
}

#[test]
fn inspect_prints_an_array_or_each_through_a_template() {
    for (format, expected) in [
        (
            None,
            "[\n    {\n        \"ID\": \"1\",\n        \"Spec\": {\n            \"Name\": \"web\"\n        }\n    }\n]\n",
        ),
        (Some("json"), "[{\"ID\":\"1\",\"Spec\":{\"Name\":\"web\"}}]\n"),
        (Some("{{.Spec.Name}}{{if .Gone}}x{{end}}"), "web\n"),
        (Some("{{json .}}"), "{\"ID\":\"1\",\"Spec\":{\"Name\":\"web\"}}\n"),
    ] {
        let (mut printer, out, _) = printer(format, false);
        printer.inspect(&found()).unwrap();
        assert_eq!(out.text(), expected);
    }
}

#[test]
fn inspect_refuses_bad_templates_and_fields_that_are_not_there() {
    for (format, code, named) in [
        ("{{.ID", 64, "line 1"),
        ("{{.Nope}}", 1, "field Nope in an object: there are Gone, ID, Spec"),
    ] {
        let (mut printer, ..) = printer(Some(format), false);
        let error = printer.inspect(&found()).unwrap_err();
        let exit = error.downcast_ref::<Exit>().unwrap();
        assert_eq!(exit.code, code);
        assert!(exit.why.starts_with("template parsing error: ") && exit.why.contains(named));
    }
}

#[test]
fn non_list_output_has_no_columns() {
    for format in ["raw", "table", "table {{.ID}}"] {
        let (mut printer, out, _) = printer(Some(format), false);
        for refusal in [
            printer.inspect(&found()).unwrap_err(),
            printer.object(&found()[0]).unwrap_err(),
            printer.row_template().map(drop).unwrap_err(),
        ] {
            assert!(refusal.to_string().contains("--format json or a template"), "{refusal}");
        }
        assert_eq!(out.text(), "");
    }
}

#[test]
fn empty_format_prints_the_usual_output() {
    let (mut printer, ..) = printer(Some(""), false);

    assert!(!printer.object(&found()[0]).unwrap());
}

#[test]
fn human_readable_output_has_no_other_format() {
    for (format, expected) in [(None, "a node\n"), (Some("json"), "")] {
        let (mut printer, out, _) = printer(format, false);
        assert_eq!(printer.pretty("a node").is_ok(), format.is_none());
        assert_eq!(out.text(), expected);
    }
}

#[test]
fn control_characters_are_escaped_in_every_text_and_json_keeps_its_value() {
    let text = "\x1b[2J\u{9b}\r";
    let (mut printer, out, err) = printer(Some("{{.Name}}"), false);
    let object = serde_json::json!({ "Name": text });

    printer.list(&List::new(&KIND, vec![Row::new([("Name", text.to_owned())])])).unwrap();
    printer.object(&object).unwrap();
    printer.line(text).unwrap();
    printer.progress(vec![text.to_owned()]);
    printer.end(&anyhow::anyhow!(text));
    printer.prompt(format_args!("{text}\n"));

    let expected = "\\u001b[2J\\u009b\\u000d\n".repeat(3);
    assert_eq!((out.text(), err.text()), (expected.clone(), expected));
    let json = render_object(&object, "json").unwrap();
    assert_eq!(serde_json::from_str::<Value>(&json).unwrap(), object);
}

#[test]
fn template_keeps_its_own_escape_codes_but_not_those_of_its_data() {
    let text = "\x1b[2J";
    let row =
        Row::new([("Name", text.to_owned())]).labels(&[("a".to_owned(), text.to_owned())].into());
    let (mut printer, out, _) = printer(Some("\x1b[1m{{.Name}}"), false);
    let of_label = Template::parse(r#"{{printf "\x1b[1m%s" (.Label "a")}}"#).unwrap();

    printer.row(&row, &of_label).unwrap();
    printer.list(&List::new(&KIND, vec![row])).unwrap();
    printer.object(&serde_json::json!({ "Name": text })).unwrap();
    let nested = swarm_template::structure(serde_json::json!({ "\r": ["\r"] }));

    assert_eq!(out.text(), "\x1b[1m\\u001b[2J\n".repeat(3));
    assert_eq!(render_object(&nested, "\x1b[1m{{.}}").unwrap(), "\x1b[1mmap[\\u000d:[\\u000d]]\n");
}
