// Package textfile opens the files that commands read. It is the only place that decodes their text and limits their
// size.
package textfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/claimonce/claimonce/internal/std/csvtable"
)

// These limits stop a wrong file, such as a disk image, before it exhausts memory.
const (
	maxLineBytes      = 16 << 20
	MaxStatementBytes = 2 << 30
	MaxKeyListBytes   = 512 << 20
	MaxExportBytes    = 64 << 30  // import keeps only the keys of an export's records in memory.
	MaxResultBytes    = 256 << 10 // the default of dedupe.Config.MaxResultBytes
	maxSmallFileBytes = 16 << 20
)

// LimitsHelp describes the limits for --help.
const LimitsHelp = `Text files must be in UTF-8, or in UTF-16 with a byte order mark.
Commands refuse input beyond these limits:
  a key list                             512 MiB
  a statement                            2 GiB and five million lines
  an export to import                    64 GiB
  a result                               256 KiB
  a TLS file or an export's checkpoint   16 MiB
  a line of any file                     16 MiB`

// Errors for which a command can add its own advice.
var (
	ErrTooLarge = errors.New("the file is larger than the limit")
	ErrNotUTF8  = errors.New("the text is not in UTF-8; " + csvtable.ConversionAdvice)
)

// Read passes the text of a file to read. The name - means stdin.
func Read(stdin io.Reader, name string, limit int64, read func(io.Reader) error) error {
	return ReadBytes(stdin, name, limit, func(r io.Reader) error { return read(decodeText(r)) })
}

// ReadBytes is like Read for a file that need not be text.
func ReadBytes(stdin io.Reader, name string, limit int64, read func(io.Reader) error) error {
	if name == "-" {
		return read(&sizeLimiter{r: stdin, limit: limit})
	}
	return readLimitedFile(name, limit, read)
}

// ReadSmall returns the whole text of a TLS file or an export's checkpoint.
func ReadSmall(path string) (text []byte, _ error) {
	err := readLimitedFile(path, maxSmallFileBytes, func(r io.Reader) (err error) {
		text, err = io.ReadAll(decodeText(r))
		return err
	})
	return text, err
}

func readLimitedFile(path string, limit int64, read func(io.Reader) error) error {
	file, err := os.Open(path) //nolint:gosec // The path comes from the operator.
	if err != nil {
		return err
	}
	info, err := file.Stat()
	if err == nil && info.Size() > limit {
		err = &fs.PathError{Op: "open", Path: path, Err: tooLargeError(limit)}
	}
	if err == nil {
		err = read(&sizeLimiter{r: file, limit: limit}) // A pipe has no size.
	}
	return errors.Join(err, file.Close())
}

// decodeText removes a byte order mark, and converts UTF-16 to UTF-8 if the mark says so. Other bytes pass through
// unchanged, so that a caller can refuse invalid UTF-8 in a key but ignore it in a customer's name.
func decodeText(r io.Reader) io.Reader {
	return &lineLimiter{r: transform.NewReader(r, unicode.BOMOverride(transform.Nop))}
}

// A sizeLimiter fails after limit bytes. An [io.LimitedReader] would make the file look complete instead.
type sizeLimiter struct {
	r           io.Reader
	limit, size int64
}

// Read implements [io.Reader].
func (l *sizeLimiter) Read(p []byte) (int, error) {
	n, err := l.r.Read(p)
	l.size += int64(n)
	if l.size > l.limit {
		return 0, tooLargeError(l.limit)
	}
	return n, err
}

func tooLargeError(limit int64) error {
	return fmt.Errorf("%w of %s; check that it is the right file", ErrTooLarge, formatLimit(limit))
}

// A lineLimiter fails once a line exceeds maxLineBytes. A line ends at a line feed or a carriage return.
type lineLimiter struct {
	r         io.Reader
	lineFeeds int
	length    int // of the current line
}

// Read implements [io.Reader].
func (l *lineLimiter) Read(p []byte) (int, error) {
	n, err := l.r.Read(p)
	for _, b := range p[:n] {
		switch {
		case l.length > maxLineBytes: // The error is permanent.
		case b == '\n':
			l.lineFeeds++
			l.length = 0
		case b == '\r':
			l.length = 0
		default:
			l.length++
		}
	}
	if l.length > maxLineBytes {
		return 0, fmt.Errorf("line %d is longer than the limit of %s; check that it is the right file",
			l.lineFeeds+1, formatLimit(maxLineBytes))
	}
	return n, err
}

// formatLimit formats a whole number of KiB, MiB or GiB.
func formatLimit(bytes int64) string {
	switch {
	case bytes >= 1<<30:
		return fmt.Sprintf("%d GiB", bytes>>30)
	case bytes >= 1<<20:
		return fmt.Sprintf("%d MiB", bytes>>20)
	}
	return fmt.Sprintf("%d KiB", bytes>>10)
}
