package compare

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/claimonce/claimonce/internal/std/csvtable"
)

// This file derives the status of a statement's row from its cells, according to [StatementColumns.Statuses].

const wildcardValue = "*"

// These patterns only ever make the caller classify a value. They never show that a line is paid or final.
var (
	// The usual names of columns that can indicate a decline or a return, which the caller may have forgotten to list.
	statusColumnPattern = regexp.MustCompile(
		`^((transaction(al)?|payment|payout|refund|transfer|record|row|action)[ _]?)?` +
			`(status|state|result|type|event code|direction|reporting_category|cdtdbtind|` +
			`(debit|credit|dr|cr)( ?/ ?| or |[ _])(debit|credit|dr|cr)([ _]indicator)?)$`)
	// An amount's name may include its currency, as in "Amount (EUR)".
	amountColumnPattern = regexp.MustCompile(
		`^((transaction|gross)[ _])?(amount|debit|gross)( ?\(.*\)| in .*|[ _](eur|usd|gbp))?$`)
	reversedAmountColumnPattern = regexp.MustCompile(`^((refunded|reversed)[ _]amount|amount[ _](refunded|reversed))$`)

	failureWordPattern = regexp.MustCompile(`void|rever[st]|return|chargeback|cancel|declin|denied|fail|reject|refus`)
)

// statusRules holds the caller's statuses by folded column and value.
type statusRules map[string]map[string]LineStatus

// addRule adds a column=value pair of the caller's, and returns its folded parts.
func (s *statementReader) addRule(cell string, status LineStatus) (column, value string, _ error) {
	column, value, ok := strings.Cut(cell, "=")
	column, value = csvtable.Fold(column), foldValue(value)
	other, repeated := s.statuses[column][value]
	matchesAll := value != "" && strings.Trim(value, "* ") == ""
	switch {
	case !ok || column == "" || repeated && other != status:
		return "", "", fmt.Errorf("compare: %q must be a unique column=value pair, such as status=paid", cell)
	case matchesAll && (status != LinePaid || strings.HasSuffix(column, "status")):
		return "", "", fmt.Errorf("compare: %q could hide a failed or duplicate payment; list each value", cell)
	case status == LineIgnored && isFailureStatusText(column, value):
		return "", "", fmt.Errorf("compare: ignoring %q could hide a failure; mark it declined or returned", cell)
	case s.statuses[column] == nil:
		s.statuses[column] = map[string]LineStatus{}
	}
	s.statuses[column][value] = status
	if status != LineIgnored {
		s.classifiedColumns[column] = true
		return column, value, nil
	}
	pattern := strings.ReplaceAll(regexp.QuoteMeta(strings.ToValidUTF8(value, "\uFFFD")), `\*`, ".*")
	s.ignorePatterns[column] = append(s.ignorePatterns[column], regexp.MustCompile("^"+pattern+"$"))
	return column, value, nil
}

func (s *statementReader) addRules(c StatementColumns) error {
	for cell, status := range c.Statuses {
		if _, _, err := s.addRule(cell, status); err != nil {
			return err
		}
	}
	for _, cell := range c.Final {
		column, value, err := s.addRule(cell, LinePaid)
		if err != nil || value == "" || value == wildcardValue {
			return fmt.Errorf("compare: %q cannot prove a payment; name a value that only final payments have", cell)
		}
		s.finalValues[column] = append(s.finalValues[column], value)
	}
	return nil
}

func foldValue(cell string) string { return trimSpreadsheetMarks(csvtable.Fold(cell)) }

// listAnyValue reports whether the classified columns have more than wildcards, which say nothing about a line.
func (s *statementReader) listAnyValue() bool {
	return slices.ContainsFunc(s.requiredColumns, func(column string) bool {
		_, hasWildcard := s.statuses[column][wildcardValue]
		return s.classifiedColumns[column] && (!hasWildcard || len(s.statuses[column]) > 1)
	})
}

func (r statusRules) listASign(column string) bool {
	return slices.ContainsFunc([]string{positive, negative, debit, credit}, func(sign string) bool {
		_, listed := r[column][sign]
		return listed
	})
}

// statusOf returns the configured value that matches a cell, and its status. If the cell is unclassified, it returns
// the value that the caller needs to classify.
func (r statusRules) statusOf(column, cell string) (string, LineStatus) {
	value := foldValue(cell)
	if status, ok := r[column][value]; ok {
		return value, status
	}
	sign, isAmount := amountSign(value)
	bySign := r.listASign(column)
	holdsAmounts := bySign || isAmount && isAmountColumn(column)
	// In another column, require a decimal separator, or the status "p" would match the code P2.
	if status, ok := r[column][sign]; ok && isAmount && (holdsAmounts || strings.ContainsAny(value, ".,")) {
		return sign, status
	}
	unclearSign := bySign && isAmount && sign != positive && sign != negative
	if !unclearSign && r.wildcardCovers(column, value) {
		return wildcardValue, LinePaid
	}
	if isAmount && holdsAmounts {
		return sign, lineUnclassified
	}
	return value, lineUnclassified
}

// wildcardCovers reports whether "*" marks an unlisted value as paid. It never covers a possible failure.
func (r statusRules) wildcardCovers(column, value string) bool {
	if _, ok := r[column][wildcardValue]; !ok || isFailureStatusText(column, value) {
		return false
	}
	for listed, status := range r[column] {
		if (status == LineDeclined || status == LineReturned) && mayBeSameWord(listed, value) {
			return false
		}
	}
	return true
}

// mayBeSameWord reports whether a and b differ only in punctuation, or in letters that exports often respell: an
// accented Latin letter may lose its accent, or turn into a question mark.
func mayBeSameWord(a, b string) bool {
	isUnstable := func(r rune) bool {
		return r == '?' || r == utf8.RuneError || r >= utf8.RuneSelf && unicode.Is(unicode.Latin, r)
	}
	letters := func(text string) []rune {
		return slices.DeleteFunc([]rune(text), func(r rune) bool {
			return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !isUnstable(r)
		})
	}
	mayBeSame := func(x, y rune) bool { return x == y || isUnstable(x) || isUnstable(y) }
	return slices.EqualFunc(letters(a), letters(b), mayBeSame)
}

func isAmountColumn(column string) bool {
	return amountColumnPattern.MatchString(column) || reversedAmountColumnPattern.MatchString(column)
}

// isFailureStatusText reports whether a status cell indicates a failure, such as "reversed". Fees, such as "reversal
// fee", do not count.
func isFailureStatusText(column, value string) bool {
	return failureWordPattern.MatchString(value) && !strings.Contains(value, "fee") &&
		(statusColumnPattern.MatchString(column) || isOutcomeColumn(column))
}

// isOutcomeColumn reports whether a column holds a transaction's outcome, as opposed to its type.
func isOutcomeColumn(column string) bool {
	return strings.HasSuffix(column, "status") || column == "state" || column == "result"
}

// checkStatusEncoding rejects a non-UTF-8 cell that could be one of the caller's status values in a different encoding.
// Such a cell would fail to match, so a wildcard could count a return as paid. Other cells, such as a customer's name,
// may use any encoding.
func (s *statementReader) checkStatusEncoding(cells []string) error {
	for i, cell := range cells {
		if !s.needsStatus[i] || utf8.ValidString(cell) {
			continue
		}
		for value := range s.statuses[s.header[i]] {
			if csvtable.DependsOnEncoding(value) {
				return fmt.Errorf("the column %q cannot be matched because the file is not in UTF-8; %s, "+
					"and keep this line", s.header[i], csvtable.ConversionAdvice)
			}
		}
	}
	return nil
}

// classifyRow sets the line's status, and notes in meta which cells determined it. It returns the cells that are the
// same in every download. Those matched by "*", such as "Exported at", may change, so they are returned empty.
func (s *statementReader) classifyRow(line *StatementLine, meta *sharedLineMetadata, cells []string) []string {
	var byStatus [lineTitleOrFooter]string
	stableCells := slices.Clone(cells)
	mayHaveFailed, hasBlank, finalCells := false, false, 0
	for i, cell := range cells {
		column := s.header[i]
		meta.hasIgnoredCell = meta.hasIgnoredCell || s.ignores(column, cell, line.Reference)
		if !s.needsStatus[i] {
			meta.unlistedSigns += s.signOfCheckedAmount(i, cell)
			continue
		}
		value, status := s.statuses.statusOf(column, cell)
		description := strconv.Quote(column+"="+value) + "\n"
		if s.hasOptionalSign[i] && isKnownSign(value) {
			meta.unlistedSigns += description
			continue
		}
		meta.hasUnclearSign = meta.hasUnclearSign || s.hasOptionalSign[i] && strings.ContainsAny(cell, nonzeroDigits)
		meta.hasBadAmount = meta.hasBadAmount ||
			status == lineUnclassified && isAmountColumn(column) && isNotANumber(foldValue(cell))
		if value == wildcardValue {
			stableCells[i], meta.hasWildcard = "", true
		}
		if slices.Contains(s.finalValues[column], value) {
			finalCells++
		}
		line.Status = max(line.Status, status)
		byStatus[status] += description
		hasBlank = hasBlank || status == lineUnclassified && cell == ""
		mayHaveFailed = mayHaveFailed || status == LineDeclined || status == LineReturned ||
			status == lineUnclassified && cell != "" && (isOutcomeColumn(column) || isFailureStatusText(column, value))
	}
	if meta.hasIgnoredCell && !mayHaveFailed {
		line.Status = LineIgnored // The caller does not have to classify a fee's other cells, such as its amount.
	} else if hasBlank && !mayHaveFailed {
		meta.headerIfBlank = strings.Join(s.header, cellSeparator)
	}
	if line.Status == LinePaid && len(s.classifiedColumns) == 0 && slices.ContainsFunc(s.header, s.mayHoldStatus) {
		line.Status = lineUnclassified
		byStatus[lineUnclassified] = "the column that shows a line's status or amount\n"
	}
	meta.isFinal = line.Status == LinePaid && finalCells > 0 && finalCells == len(s.finalValues)
	meta.statusCells = byStatus[line.Status]
	return stableCells
}

func (s *statementReader) mayHoldStatus(column string) bool {
	return column == "" || column != s.referenceColumn && column != s.idColumn
}

// ignores reports whether the caller has excluded a cell. A pattern spares a line whose reference is a downstream key,
// because a word such as "fee" can occur in a key by chance.
func (s *statementReader) ignores(column, cell, reference string) bool {
	if s.ignorePatterns[column] == nil {
		return false
	}
	_, status := s.statuses.statusOf(column, cell)
	value := foldValue(cell)
	matches := func(pattern *regexp.Regexp) bool { return pattern.MatchString(value) }
	return status == LineIgnored ||
		slices.ContainsFunc(s.ignorePatterns[column], matches) && !containsDownstreamKey(reference)
}

// signOfCheckedAmount describes the sign of a cell in the column of an [AmountCheck], and returns "" for any other. The
// check ignores signs, so it would confirm a return as the payment.
func (s *statementReader) signOfCheckedAmount(i int, cell string) string {
	if s.amountColumn == "" || s.header[i] != s.amountColumn {
		return ""
	}
	if sign, isAmount := amountSign(foldValue(cell)); isAmount {
		return strconv.Quote(s.amountColumn+"="+sign) + "\n"
	}
	return ""
}
