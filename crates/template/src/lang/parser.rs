//! Builds syntax trees from tokens, with Go's error messages.

use std::collections::BTreeMap;

use super::ParseError;
use super::ast::{Branch, BranchKind, Node, TemplateCall, is_empty_body};
use super::lexer::{Kind, Lexer, Token};
use super::literal;
use crate::gofmt::quote;

/// Limits the nesting of control structures, blocks and parentheses. Parsing and execution are
/// recursive, so this bounds the stack use of a hostile template.
const NESTING_MAX: usize = 200;

/// The bodies of a template and of those defined in it, by name.
pub(crate) type Trees = BTreeMap<String, Vec<Node>>;

/// Parses `text` as the template `name`. `is_function` decides which names are callable.
pub(crate) fn parse(
    name: &str,
    text: &str,
    is_function: &dyn Fn(&str) -> bool,
) -> Result<Trees, ParseError> {
    let mut parser = Parser {
        name,
        lexer: Lexer::new(text),
        lookahead: Vec::new(),
        last_line: 1,
        scope: Scope::new(),
        nesting: 0,
        trees: Trees::new(),
        is_function,
    };

    let body = parser.top_level()?;
    parser.add(name, body)?;
    Ok(parser.trees)
}

/// The parser state of one template body. `define` and `block` open a new scope.
pub(super) struct Scope {
    pub(super) variables: Vec<String>,
    range_depth: usize,
    /// The line the current action started on, 0 outside of actions.
    action_line: usize,
}

impl Scope {
    fn new() -> Scope {
        Scope { variables: vec!["$".into()], range_depth: 0, action_line: 0 }
    }
}

pub(super) struct Parser<'t> {
    name: &'t str,
    lexer: Lexer<'t>,
    /// A stack of pushed-back tokens.
    lookahead: Vec<Token>,
    /// The line of the lexer's last token, for errors.
    last_line: usize,
    pub(super) scope: Scope,
    nesting: usize,
    trees: Trees,
    pub(super) is_function: &'t dyn Fn(&str) -> bool,
}

/// The action that ends a list of nodes.
enum Terminator {
    End,
    Else,
}

impl Terminator {
    fn display(&self) -> &'static str {
        match self {
            Terminator::End => "{{end}}",
            Terminator::Else => "{{else}}",
        }
    }
}

enum Item {
    Node(Node),
    Terminator(Terminator),
}

pub(super) type ParseResult<T> = Result<T, ParseError>;

impl Parser<'_> {
    pub(super) fn next(&mut self) -> Token {
        if let Some(token) = self.lookahead.pop() {
            return token;
        }
        let token = self.lexer.next_token();
        self.last_line = token.line;
        token
    }

    pub(super) fn push_back(&mut self, token: Token) {
        self.lookahead.push(token);
    }

    pub(super) fn peek(&mut self) -> &Token {
        if self.lookahead.is_empty() {
            let token = self.next();
            self.lookahead.push(token);
        }
        &self.lookahead[self.lookahead.len() - 1]
    }

    pub(super) fn next_non_space(&mut self) -> Token {
        loop {
            let token = self.next();
            if token.kind != Kind::Space {
                return token;
            }
        }
    }

    pub(super) fn peek_non_space(&mut self) -> &Token {
        let token = self.next_non_space();
        self.push_back(token);
        self.peek()
    }

    pub(super) fn error<T>(&self, message: impl Into<String>) -> ParseResult<T> {
        Err(ParseError {
            name: self.name.to_string(),
            line: self.last_line,
            message: message.into(),
        })
    }

    pub(super) fn unexpected<T>(&self, token: &Token, context: &str) -> ParseResult<T> {
        if token.kind != Kind::Error {
            return self.error(format!("unexpected {} in {context}", token.display()));
        }

        let mut message = token.text.clone();
        let started = self.scope.action_line;
        if started != 0 && started != token.line {
            // Avoids the message "unclosed action in action started at".
            let place =
                if message.ends_with(" action") { " started at" } else { " in action started at" };
            message = format!("{message}{place} {}:{started}", self.name);
        }
        self.error(message)
    }

    fn expect(&mut self, kind: Kind, context: &str) -> ParseResult<Token> {
        let token = self.next_non_space();
        if token.kind == kind { Ok(token) } else { self.unexpected(&token, context) }
    }

    /// Runs `parse` one level deeper.
    pub(super) fn nested<T>(
        &mut self,
        parse: impl FnOnce(&mut Self) -> ParseResult<T>,
    ) -> ParseResult<T> {
        if self.nesting == NESTING_MAX {
            return self.error(format!("exceeded maximum nesting depth ({NESTING_MAX})"));
        }

        self.nesting += 1;
        let result = parse(self);
        self.nesting -= 1;
        result
    }

    fn in_new_scope<T>(
        &mut self,
        parse: impl FnOnce(&mut Self) -> ParseResult<T>,
    ) -> ParseResult<T> {
        let outer = std::mem::replace(&mut self.scope, Scope::new());
        let result = self.nested(parse);
        self.scope = outer;
        result
    }

    fn add(&mut self, name: &str, body: Vec<Node>) -> ParseResult<()> {
        match self.trees.get(name) {
            Some(existing) if !is_empty_body(existing) => {
                if is_empty_body(&body) {
                    return Ok(());
                }
                self.error(format!("template: multiple definition of template {}", quote(name)))
            }
            _ => {
                self.trees.insert(name.to_string(), body);
                Ok(())
            }
        }
    }

    fn top_level(&mut self) -> ParseResult<Vec<Node>> {
        let mut body = Vec::new();
        while self.peek().kind != Kind::Eof {
            if self.peek().kind == Kind::LeftDelim {
                let delim = self.next();
                let token = self.next_non_space();
                if token.kind == Kind::Define {
                    self.in_new_scope(Self::definition)?;
                    continue;
                }
                self.push_back(token);
                self.push_back(delim);
            }

            match self.text_or_action()? {
                Item::Node(node) => body.push(node),
                Item::Terminator(end) => {
                    return self.error(format!("unexpected {}", end.display()));
                }
            }
        }
        Ok(body)
    }

    fn definition(&mut self) -> ParseResult<()> {
        const CONTEXT: &str = "define clause";
        let token = self.next_non_space();
        let name = self.template_name(&token, CONTEXT)?;
        self.expect(Kind::RightDelim, CONTEXT)?;

        let (body, end) = self.item_list()?;
        if !matches!(end, Terminator::End) {
            return self.error(format!("unexpected {} in {CONTEXT}", end.display()));
        }
        self.add(&name, body)
    }

    /// Nodes up to an `{{end}}` or `{{else}}`.
    fn item_list(&mut self) -> ParseResult<(Vec<Node>, Terminator)> {
        let mut list = Vec::new();
        while self.peek_non_space().kind != Kind::Eof {
            match self.text_or_action()? {
                Item::Node(node) => list.push(node),
                Item::Terminator(end) => return Ok((list, end)),
            }
        }
        self.error("unexpected EOF")
    }

    fn text_or_action(&mut self) -> ParseResult<Item> {
        let token = self.next_non_space();
        match token.kind {
            Kind::Text => Ok(Item::Node(Node::Text { pos: token.pos, text: token.text })),
            Kind::LeftDelim => {
                self.scope.action_line = token.line;
                let item = self.action();
                if item.is_ok() {
                    self.scope.action_line = 0;
                }
                item
            }
            _ => self.unexpected(&token, "input"),
        }
    }

    fn action(&mut self) -> ParseResult<Item> {
        let token = self.next_non_space();
        let node = match token.kind {
            Kind::End => {
                self.expect(Kind::RightDelim, "end")?;
                return Ok(Item::Terminator(Terminator::End));
            }
            Kind::Else => return self.else_control(),
            Kind::Block => self.block()?,
            Kind::Break => {
                self.loop_control("{{break}}")?;
                Node::Break { pos: token.pos }
            }
            Kind::Continue => {
                self.loop_control("{{continue}}")?;
                Node::Continue { pos: token.pos }
            }
            Kind::If => self.nested(|p| p.control(BranchKind::If))?,
            Kind::Range => self.nested(|p| p.control(BranchKind::Range))?,
            Kind::With => self.nested(|p| p.control(BranchKind::With))?,
            Kind::Template => self.template_call()?,
            _ => {
                let pos = token.pos;
                self.push_back(token);
                // Variables declared here last until the enclosing "end".
                Node::Action { pos, pipe: self.pipeline("command", Kind::RightDelim)? }
            }
        };

        Ok(Item::Node(node))
    }

    fn loop_control(&mut self, word: &str) -> ParseResult<()> {
        self.expect(Kind::RightDelim, word)?;
        if self.scope.range_depth == 0 {
            return self.error(format!("{word} outside {{{{range}}}}"));
        }
        Ok(())
    }

    fn else_control(&mut self) -> ParseResult<Item> {
        // For "else if" and "else with", `else_body` consumes the second keyword.
        if !matches!(self.peek_non_space().kind, Kind::If | Kind::With) {
            self.expect(Kind::RightDelim, "else")?;
        }
        Ok(Item::Terminator(Terminator::Else))
    }

    fn control(&mut self, kind: BranchKind) -> ParseResult<Node> {
        let context = match kind {
            BranchKind::If => "if",
            BranchKind::With => "with",
            BranchKind::Range => "range",
        };
        let variables = self.scope.variables.len();
        let pipe = self.pipeline(context, Kind::RightDelim)?;

        if kind == BranchKind::Range {
            self.scope.range_depth += 1;
        }
        let (body, end) = self.item_list()?;
        if kind == BranchKind::Range {
            self.scope.range_depth -= 1;
        }

        let else_body = match end {
            Terminator::End => None,
            Terminator::Else => Some(self.else_body(kind)?),
        };
        self.scope.variables.truncate(variables);
        Ok(Node::Branch(Box::new(Branch { kind, pos: pipe.pos, pipe, body, else_body })))
    }

    /// Parses the body after `{{else}}`. `{{else if}}` becomes a nested `if`.
    fn else_body(&mut self, kind: BranchKind) -> ParseResult<Vec<Node>> {
        let same = match kind {
            BranchKind::If => Kind::If,
            BranchKind::With => Kind::With,
            // `else range` does not exist, so this never matches.
            BranchKind::Range => Kind::RightDelim,
        };
        if self.peek().kind == same {
            self.next();
            return Ok(vec![self.nested(|p| p.control(kind))?]);
        }

        let (body, end) = self.item_list()?;
        match end {
            Terminator::End => Ok(body),
            Terminator::Else => self.error(format!("expected end; found {}", end.display())),
        }
    }

    fn block(&mut self) -> ParseResult<Node> {
        const CONTEXT: &str = "block clause";
        let token = self.next_non_space();
        let name = self.template_name(&token, CONTEXT)?;
        let pipe = self.pipeline(CONTEXT, Kind::RightDelim)?;

        let line = self.last_line;
        let (body, end) = self.in_new_scope(Self::item_list)?;
        if !matches!(end, Terminator::End) {
            self.last_line = line;
            return self.error(format!("unexpected {} in {CONTEXT}", end.display()));
        }

        self.add(&name, body)?;
        Ok(Node::Template(TemplateCall { pos: token.pos, name, pipe: Some(pipe) }))
    }

    fn template_call(&mut self) -> ParseResult<Node> {
        const CONTEXT: &str = "template clause";
        let token = self.next_non_space();
        let name = self.template_name(&token, CONTEXT)?;

        let next = self.next_non_space();
        let pipe = if next.kind == Kind::RightDelim {
            None
        } else {
            self.push_back(next);
            Some(self.pipeline(CONTEXT, Kind::RightDelim)?)
        };
        Ok(Node::Template(TemplateCall { pos: token.pos, name, pipe }))
    }

    fn template_name(&self, token: &Token, context: &str) -> ParseResult<String> {
        match token.kind {
            Kind::String | Kind::RawString => {
                literal::string(&token.text).or_else(|reason| self.error(reason))
            }
            _ => self.unexpected(token, context),
        }
    }
}
