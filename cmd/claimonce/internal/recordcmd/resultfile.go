package recordcmd

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"mime"
	"strings"
	"unicode/utf8"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/textfile"
	"github.com/claimonce/claimonce/dedupe"
)

// readResult reads the body of res from the file that resolve --result names. It refuses a body that does not match
// res.ContentType, because duplicates could not decode it.
func (a *app) readResult(file string, res *dedupe.Result) error {
	mediaType, params, err := mime.ParseMediaType(cmp.Or(res.ContentType, jsonContentType))
	if err != nil {
		return exit.Usagef("--content-type %q is not valid: %w", res.ContentType, err)
	}
	isJSON := strings.HasSuffix(mediaType, "/json") || strings.HasSuffix(mediaType, "+json")
	charset := params["charset"]
	isUTF8 := isJSON || strings.EqualFold(charset, "utf-8") || charset == "" && strings.HasPrefix(mediaType, "text/")
	read := textfile.ReadBytes // A binary body may happen to begin with the bytes of a byte order mark.
	if isUTF8 {
		read = textfile.Read
	}
	err = read(a.Stdin, file, textfile.MaxResultBytes, func(r io.Reader) (err error) {
		res.Body, err = io.ReadAll(r)
		return err
	})
	switch {
	case errors.Is(err, textfile.ErrTooLarge):
		return fmt.Errorf("reading the result in %s: %w. To resolve the operation without a result, omit --result",
			file, err)
	case err != nil:
		return fmt.Errorf("reading the result in %s: %w", file, err)
	case isUTF8 && !utf8.Valid(res.Body):
		return exit.Usagef("reading the result in %s: %w", file, textfile.ErrNotUTF8)
	case isJSON && !json.Valid(res.Body):
		return exit.Usagef("the result is not valid JSON: correct it, or set --content-type")
	}
	return nil
}
