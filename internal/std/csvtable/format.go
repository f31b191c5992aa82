package csvtable

import (
	"fmt"
	"regexp"
)

// This file recognizes the other formats in which banks offer statements, so that the error can ask for CSV.

// explainUnreadable names the file's format if it is a known one other than CSV, and otherwise returns err. Call it
// only for a file in which no header was found, because the title of a CSV file could be anything.
func (p *parser) explainUnreadable(start []byte, err error) error {
	if !p.namesOtherFormats { // The caller may accept a plain list, whose first line could be anything too.
		return err
	}
	start = start[:min(len(start), 1<<10)]
	const blank = `^[\x{FEFF}\s]*`
	for _, format := range []struct{ name, pattern string }{
		{"MT940", `(?m)^:20:|` + blank + `\{1:`},
		{"OFX", blank + `OFXHEADER|<\?OFX`},
		{"XML or HTML, such as camt.053", blank + `<[?!\w]`},
		{"BAI2", blank + `01,.*/\s+02,`},
		{"QIF", blank + `!(Type|Account)`},
		{"JSON", blank + `(\[\s*)?\{\s*"`},
		{"PDF", `^%PDF-`},
		{"an Excel workbook or a ZIP archive", `^PK\x03\x04`},
	} {
		if regexp.MustCompile(format.pattern).Match(start) {
			return fmt.Errorf("the file is %s, but only CSV can be read; download it as CSV", format.name)
		}
	}
	return err
}
