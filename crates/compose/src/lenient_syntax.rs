//! Accepts three spellings that YAML 1.2 forbids and Docker reads: `"a"# comment`, `[cat, -]`, and
//! tabs that indent inside brackets.

use crate::work_budget::Budget;
use serde_saphyr::granit_parser::{self, ErrorKind, Parser, ScanError, StrInput};

/// Each correction scans the text again.
const COST_PER_BYTE: usize = 8;

pub(crate) fn new_parser(text: &str) -> Parser<'_, StrInput<'_>> {
    // Docker's parser descends from libyaml, and these options select its behaviour.
    let options = granit_parser::options! {
        block_scalar_eof_without_line_feed: true,
        bom_inside_document_as_content: true
    };
    Parser::new_from_str_with_options(text, options)
}

/// Corrects the text where the parser stops. The line numbers and all other errors remain.
pub(crate) fn to_strict_yaml(text: &str, budget: Budget<'_>) -> String {
    let mut text = text.to_owned();
    while budget.charge(|| text.len() * COST_PER_BYTE).is_ok()
        && let Some(corrected) = correct_first_error(&text)
    {
        text = corrected;
    }
    text
}

fn correct_first_error(text: &str) -> Option<String> {
    let error = first_error(text)?;
    let (before, after) = text.split_at_checked(error.marker().byte_offset()?)?;

    match error.kind() {
        ErrorKind::CommentNotSeparated if after.starts_with('#') && !before.ends_with(' ') => {
            Some(format!("{before} {after}"))
        }
        ErrorKind::PlainScalarStartsWithDashFlowIndicator => {
            Some(format!("{before}'-'{}", after.strip_prefix('-')?))
        }
        ErrorKind::TabInBlockIndentation => {
            let (lines, indent) = before.split_at(before.trim_end_matches([' ', '\t']).len());
            let is_in_brackets =
                matches!(first_error(lines)?.kind(), ErrorKind::UnclosedFlowCollection { .. });
            if !is_in_brackets || !indent.contains('\t') {
                return None;
            }
            Some(format!("{lines}{}{after}", indent.replace('\t', " ")))
        }
        _ => None,
    }
}

fn first_error(text: &str) -> Option<ScanError> {
    new_parser(text).find_map(Result::err)
}
