package compare

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unique"
)

// This file reads the sign of an amount, which in many statements is the only difference between a payment and its
// return.

const (
	positive, negative = "positive", "negative"
	debit, credit      = "dr", "cr"

	nonzeroDigits = "123456789"

	// currencies lists the ISO 4217 codes and the common abbreviations, folded. An amount in another currency is still
	// read, but the caller must classify the currency as if it were a sign.
	currencies = " aed afn all amd ang aoa ars aud awg azn bam bbd bdt bgn bhd bif bmd bnd bob brl bsd btn bwp byn" +
		" bzd cad cdf chf clp cny cop crc cup cve czk djf dkk dop dzd egp ern etb eur fjd fkp gbp gel ghs gip gmd gnf" +
		" gtq gyd hkd hnl htg huf idr ils inr iqd irr isk jmd jod jpy kes kgs khr kmf kpw krw kwd kyd kzt lak lbp lkr" +
		" lrd lsl lyd mad mdl mga mkd mmk mnt mop mru mur mvr mwk mxn myr mzn nad ngn nio nok npr nzd omr pab pen pgk" +
		" php pkr pln pyg qar ron rsd rub rwf sar sbd scr sdg sek sgd shp sle sos srd ssp stn syp szl thb tjs tmt tnd" +
		" top try ttd twd tzs uah ugx usd uyu uzs ves vnd vuv wst xaf xcd xcg xof xpf yer zar zmw zwg" +
		" a$ au$ c$ ca$ hk$ mx$ nt$ nz$ r$ s$ us$ fr ft kč kr lei rm rmb rp rs tl zł грн лв руб 円 元 원 "
)

var wordPattern = regexp.MustCompile(`\pL+[.$]?`)

// amountSign returns the sign of a folded amount: positive, negative, or else whatever marks the number besides its
// currency, such as "dr" or "▲". Banks use too many marks to guess what an unknown one means. ok is false if the cell
// is zero or is not an amount.
func amountSign(cell string) (sign string, ok bool) {
	start, end := strings.IndexAny(cell, decimalDigits), strings.LastIndexAny(cell, decimalDigits)+1
	if !strings.ContainsAny(cell, nonzeroDigits) || strings.Trim(cell[start:end], decimalDigits+".,'’ ") != "" {
		return "", false
	}
	marks := strings.TrimRight(cell[:start], ".,") + " " + cell[end:]
	if strings.ContainsFunc(marks, unicode.IsLetter) {
		marks = wordPattern.ReplaceAllStringFunc(marks, dropCurrency)
	}
	switch marks = strings.Map(normalizeMark, marks); marks {
	case "", "+":
		return positive, true
	case "-", "()", "（）", "<>":
		return negative, true
	}
	return marks, true
}

// isNotANumber reports whether a folded cell holds something other than an amount or a zero, such as "n/a" or the
// scientific notation of a spreadsheet.
func isNotANumber(cell string) bool {
	_, isAmount := amountSign(cell)
	isZero := strings.Contains(cell, "0") && !strings.ContainsAny(cell, nonzeroDigits)
	return cell != "" && !isAmount && !isZero
}

func isCurrency(word string) bool { return strings.Contains(currencies, " "+word+" ") }

func dropCurrency(word string) string {
	word = strings.TrimSuffix(word, ".")
	if isCurrency(word) || isCurrency(strings.TrimSuffix(word, "$")) {
		return ""
	}
	return word
}

func normalizeMark(r rune) rune {
	switch {
	case r == ' ', unicode.Is(unicode.Sc, r): // Sc is the category of currency symbols.
		return -1
	case unicode.Is(unicode.Dash, r):
		return '-'
	}
	return r
}

func isKnownSign(value string) bool {
	return value == positive || value == negative || value == debit || value == credit
}

// hasMixedSigns reports whether an amount column that the caller did not classify has, or may have, more than one sign.
// One of them may then mark a return, whatever the other columns say.
func hasMixedSigns(lines []StatementLine) bool {
	first := firstCells{}
	for _, line := range lines {
		meta := line.metadata()
		if line.Status == LineIgnored || meta.hasIgnoredCell && !containsDownstreamKey(line.Reference) {
			continue
		}
		if meta.hasUnclearSign || !first.agreeWith(meta.unlistedSigns) {
			return true
		}
	}
	return false
}

// firstCells holds the first cell that was seen in each column.
type firstCells map[string]string

// agreeWith adds a row's newline-separated column=value pairs, and reports whether all columns still have one value.
func (f firstCells) agreeWith(cells string) bool {
	for cell := range strings.Lines(cells) {
		column := cell[:strings.LastIndexByte(cell, '=')]
		if f[column] = cmp.Or(f[column], cell); f[column] != cell {
			return false
		}
	}
	return true
}

// unclassifySigns marks the lines whose status relied on their amount columns having only one sign.
func unclassifySigns(lines []StatementLine) {
	for i, line := range lines {
		if !line.reliesOnOneSign() {
			continue
		}
		meta := line.metadata()
		if line.Status != lineUnclassified {
			meta.statusCells = ""
		}
		meta.statusCells += meta.unlistedSigns
		lines[i].Status, lines[i].sharedMetadata = lineUnclassified, unique.Make(meta)
	}
}

// reliesOnOneSign reports whether the line has an unlisted sign that the caller has yet to be asked about.
func (l StatementLine) reliesOnOneSign() bool {
	meta := l.metadata()
	asked := strings.HasSuffix(meta.statusCells, meta.unlistedSigns)
	return !asked && l.Status != LineIgnored && l.Status != LineReturned
}

// checkSignsAcrossStatements returns the lines to compare. [ReadStatement] sees only one statement, so it can't notice
// that one has only payments and the next has only a return. The caller's lines are not modified.
func checkSignsAcrossStatements(lines []StatementLine) []StatementLine {
	if slices.ContainsFunc(lines, StatementLine.reliesOnOneSign) && hasMixedSigns(lines) {
		lines = slices.Clone(lines)
		unclassifySigns(lines)
	}
	return lines
}
