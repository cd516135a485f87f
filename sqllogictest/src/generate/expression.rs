//! Generates random expressions of a given type over the columns in scope.
//!
//! `depth` is the nesting that is still allowed. A leaf is a column or a constant; a form is a SQL template
//! with a `{}` for each operand. The absolute value of an integer expression is at most 2^`magnitude_bits`.

use super::generator::Generator;
use super::operations::{OPERATIONS, Operation, RESULT_BITS};
use super::tree::{Role, Tree};
use super::types::{Expression, TYPES, Type};

/// No subquery is generated when `row_budget`, the number of rows that it may read, is below this.
const SUBQUERY_ROW_BUDGET_MIN: u64 = 10;

impl Generator<'_> {
    /// An expression of this type.
    pub(super) fn value(&mut self, ty: Type, depth: usize) -> Expression {
        if depth == 0 {
            return self.leaf(ty);
        }
        let depth = depth - 1;
        match self.random.below(100) {
            0..30 => self.leaf(ty),
            30..65 => self.operation(ty, depth),
            65..80 => self.special(ty, depth),
            80..86 => self.case(ty, depth),
            86..92 => self.choice(ty, depth),
            _ => self.scalar_subquery(ty, depth),
        }
    }

    /// A random type; comparable where asked for.
    pub(super) fn any_type(&mut self, is_comparable: bool) -> Type {
        let ty = self.random.one_of(TYPES);
        if is_comparable && !ty.is_comparable() {
            return Type::Int4;
        }
        ty
    }

    /// A random type, most often one that a column in scope has.
    pub(super) fn type_in_scope(&mut self, is_comparable: bool) -> Type {
        let leaves = self.scopes.last().map(Vec::as_slice).unwrap_or_default();
        let types: Vec<Type> = leaves
            .iter()
            .map(|leaf| leaf.ty)
            .filter(|ty| !is_comparable || ty.is_comparable())
            .collect();
        match self.random.pick(&types) {
            Some(&ty) if self.random.chance(80) => ty,
            _ => self.any_type(is_comparable),
        }
    }

    fn operation(&mut self, ty: Type, depth: usize) -> Expression {
        let fitting: Vec<&Operation> = OPERATIONS
            .iter()
            .filter(|(_, result, _)| *result == ty)
            .collect();
        let Some(&&(form, _, arguments)) = self.random.pick(&fitting) else {
            return self.leaf(ty);
        };
        let arguments = arguments
            .iter()
            .map(|&argument| self.value(argument, depth).tree)
            .collect();
        Expression::form(ty, form, arguments).with_magnitude_bits(RESULT_BITS)
    }

    /// Generates the expressions that the table of operations cannot describe: bounded arithmetic, predicates,
    /// subscripts.
    fn special(&mut self, ty: Type, depth: usize) -> Expression {
        match ty {
            Type::Int2 | Type::Int4 | Type::Int8 => self.arithmetic(ty, depth),
            Type::Bool => self.predicate(depth),
            _ => self.element(ty, depth),
        }
    }

    /// Integer arithmetic that cannot overflow, since it depends on the plan whether an overflow is reached.
    /// If the drawn operation could exceed the type, a safe one replaces it.
    fn arithmetic(&mut self, ty: Type, depth: usize) -> Expression {
        let left = self.value(ty, depth);
        let right = self.value(ty, depth);
        let (a, b) = (left.magnitude_bits, right.magnitude_bits);
        let (form, magnitude_bits) = match self.random.below(10) {
            0..3 => ("({} + {})", a.max(b) + 1),
            3..5 => ("({} - {})", a.max(b) + 1),
            5..7 => ("({} * {})", a + b),
            7 => ("({} & {})", ty.magnitude_bits() + 1),
            8 => ("greatest({}, {})", a.max(b)),
            _ => ("least({}, {})", a.max(b)),
        };
        if magnitude_bits <= ty.magnitude_bits() {
            return Expression::form(ty, form, vec![left.tree, right.tree])
                .with_magnitude_bits(magnitude_bits);
        }
        match self.random.below(4) {
            0 => Expression::form(ty, "({} | {})", vec![left.tree, right.tree]),
            1 => {
                let form = format!("({{}} % 10)::{}", ty.sql());
                Expression::form(ty, &form, vec![left.tree]).with_magnitude_bits(4)
            }
            2 => {
                let form = format!("({{}} / 3)::{}", ty.sql());
                Expression::form(ty, &form, vec![left.tree]).with_magnitude_bits(a)
            }
            _ => left,
        }
    }

    /// A truth value: comparisons, tests, lists and subqueries.
    pub(super) fn predicate(&mut self, depth: usize) -> Expression {
        if self.row_budget >= SUBQUERY_ROW_BUDGET_MIN && self.random.chance(30) {
            return self.subquery_predicate(depth);
        }
        let ty = self.type_in_scope(true);
        let left = self.value(ty, depth).tree;
        let form = match self.random.below(14) {
            0..3 => "({} = {})",
            3 => "({} <> {})",
            4 => "({} < {})",
            5 => "({} <= {})",
            6 => "({} > {})",
            7 => "({} IS DISTINCT FROM {})",
            8 => "({} IS NOT DISTINCT FROM {})",
            9 => return Expression::form(Type::Bool, "({} IS NULL)", vec![left]),
            10 => return Expression::form(Type::Bool, "({} IS NOT NULL)", vec![left]),
            11 => {
                let bounds = vec![left, self.leaf(ty).tree, self.leaf(ty).tree];
                let form = self.random.one_of([
                    "({} BETWEEN {} AND {})",
                    "({} NOT BETWEEN SYMMETRIC {} AND {})",
                ]);
                return Expression::form(Type::Bool, form, bounds);
            }
            _ => {
                let count = 1 + self.random.below(4);
                let list = (0..count).map(|_| self.leaf(ty).tree).collect();
                let form = self.random.one_of(["({} IN ({}))", "({} NOT IN ({}))"]);
                return Expression::form(Type::Bool, form, vec![left, Tree::list(", ", 1, list)]);
            }
        };
        let right = self.value(ty, depth).tree;
        Expression::form(Type::Bool, form, vec![left, right])
    }

    /// An element of an array, or the array that a subquery makes.
    fn element(&mut self, ty: Type, depth: usize) -> Expression {
        if let Some(element) = ty.element()
            && self.row_budget >= SUBQUERY_ROW_BUDGET_MIN
        {
            let column = self.ordered_column(element, depth);
            return Expression::form(ty, "ARRAY({})", vec![column]);
        }
        let array = [Type::Int4s, Type::Texts, Type::Numerics, Type::Dates]
            .into_iter()
            .find(|array| array.element() == Some(ty));
        let Some(array) = array else {
            return self.operation(ty, depth);
        };
        let array = self.value(array, depth).tree;
        Expression::form(ty, "({})[1]", vec![array])
    }

    fn case(&mut self, ty: Type, depth: usize) -> Expression {
        let mut magnitude_bits = 0;
        let mut branches = Vec::new();
        for _ in 0..1 + self.random.below(2) {
            let condition = self.value(Type::Bool, depth).tree;
            let result = self.value(ty, depth);
            magnitude_bits = magnitude_bits.max(result.magnitude_bits);
            branches.push(Tree::form(
                Role::Plain,
                " WHEN {} THEN {}",
                vec![condition, result.tree],
            ));
        }
        let otherwise = self.value(ty, depth);
        magnitude_bits = magnitude_bits.max(otherwise.magnitude_bits);
        let otherwise = Tree::optional(" ELSE {}", vec![otherwise.tree]);
        Expression::form(
            ty,
            "CASE{}{} END",
            vec![Tree::list("", 1, branches), otherwise],
        )
        .with_magnitude_bits(magnitude_bits)
    }

    /// A call of `coalesce`, `nullif`, `greatest` or `least`.
    fn choice(&mut self, ty: Type, depth: usize) -> Expression {
        let left = self.value(ty, depth);
        let right = self.value(ty, depth);
        let magnitude_bits = left.magnitude_bits.max(right.magnitude_bits);
        let forms = [
            "coalesce({}, {})",
            "nullif({}, {})",
            "greatest({}, {})",
            "least({}, {})",
        ];
        let form = match ty.is_comparable() {
            true => self.random.one_of(forms),
            false => forms[0],
        };
        Expression::form(ty, form, vec![left.tree, right.tree]).with_magnitude_bits(magnitude_bits)
    }

    fn scalar_subquery(&mut self, ty: Type, depth: usize) -> Expression {
        if self.row_budget < SUBQUERY_ROW_BUDGET_MIN {
            return self.operation(ty, depth);
        }
        let query = self.one_value(ty, depth);
        Expression::form(ty, "({})", vec![query])
    }

    fn subquery_predicate(&mut self, depth: usize) -> Expression {
        let ty = self.type_in_scope(true);
        let (form, arguments) = match self.random.below(10) {
            0..3 => ("EXISTS ({})", Vec::new()),
            3..5 => ("(NOT EXISTS ({}))", Vec::new()),
            5 => ("({} IN ({}))", vec![ty]),
            6 => ("({} NOT IN ({}))", vec![ty]),
            7 => ("({} = ANY ({}))", vec![ty]),
            8 => ("({} < ALL ({}))", vec![ty]),
            _ => ("(({}, {}) IN ({}))", vec![ty, Type::Int4]),
        };
        let mut parts: Vec<Tree> = arguments
            .iter()
            .map(|&ty| self.value(ty, depth).tree)
            .collect();
        parts.push(self.subquery(&arguments, depth));
        Expression::form(Type::Bool, form, parts)
    }
}
