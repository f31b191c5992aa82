package edge_test

import (
	"mime/multipart"
	"net/http"
	"strings"
	"testing"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/store/memory"
)

const reuse = "422 idempotency_key_reuse"

func target(path, query string) edit {
	return func(r *http.Request) {
		u, _ := r.URL.Parse(path)
		r.URL.Path, r.URL.RawPath, r.URL.RawQuery = u.Path, u.RawPath, query
	}
}

func TestPathAndQueryAreComparedByValue(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	for _, h := range []http.Handler{r.Once(say(200, "")), edge.JSON(r.Edge, "typed", r.Recovery, 200, r.pay)} {
		r.Connect(h)
		r.Want("200", target("/a:b/c", "why=too+late&id=1&id=2"))
		r.Want("200 replayed", target("/a%3ab/c", "id=1&id=2&why=too%20late"))
		r.Want(reuse, target("/a:b/c", "why=too+late&id=2&id=1"))
		r.Want(reuse, target("/a:b%2Fc", "why=too+late&id=1&id=2"))
		r.Want(reuse, target("/a:b/c", "why=too+late&id=1&id=2&cents=1;2")) // The parser skips this field.
	}
}

func TestFormIsComparedByValue(t *testing.T) {
	t.Parallel()
	r, form := newRig(t, memory.New()), header("Content-Type", "application/x-www-form-urlencoded; charset=utf-8")
	r.Connect(r.Once(say(200, "")))
	r.Want("200", form, body("why=too+late&id=1&id=2"))
	r.Want("200 replayed", form, body("id=1&id=2&why=too%20late"))
	r.Want(reuse, form, body("why=too+late&id=2&id=1"))
	r.Want(reuse, form, body("why=too+late&id=1&id=2&cents=%zz"))
	r.Want(reuse, header("Content-Type", "text/plain"), body("why=too%20late&id=1&id=2"))
}

// upload sends files of the form "field filename content", with a new boundary each time.
func upload(files ...string) edit {
	var text strings.Builder
	form := multipart.NewWriter(&text)
	for _, file := range files {
		words := strings.Fields(file)
		part, _ := form.CreateFormFile(words[0], words[1])
		_, _ = part.Write([]byte(words[2]))
	}
	_ = form.Close()
	return func(r *http.Request) {
		r.Header.Set("Content-Type", form.FormDataContentType())
		body(text.String())(r)
	}
}

func TestMultipartIsComparedByItsParts(t *testing.T) {
	t.Parallel()
	r := newRig(t, memory.New())
	r.Connect(r.Once(say(200, "")))
	r.Want("200", upload("page 1.txt one", "page 2.txt two", "logo a.png x"))
	r.Want("200 replayed", upload("logo a.png x", "page 1.txt one", "page 2.txt two"))
	r.Want(reuse, upload("page 2.txt two", "page 1.txt one", "logo a.png x"))
	r.Want(reuse, upload("page 1.txt one", "page 2.txt two", "logo a.png y"))
	r.Want(reuse, upload("page 1.txt one", "page 2.txt two", "logo b.png x"))
	r.Want(reuse, upload("page 1.txt one", "page 2.txt two"))

	// Bodies that lack their boundary have no parts, but they still differ.
	r.Want("200", key("broken"), upload(), body("one"))
	r.Want(reuse, key("broken"), upload(), body("two"))
}

// Rails gives the cents to Ann in the first order, and to Bob in the second.
func TestFieldsOfAListKeepTheirOrder(t *testing.T) {
	t.Parallel()
	const ann, bob, cents = "p[][to]=ann&", "p[][to]=bob&", "p%5B%5D[cents]=900&"
	r, form := newRig(t, memory.New()), header("Content-Type", "application/x-www-form-urlencoded")
	r.Connect(r.Once(say(200, "")))
	r.Want("200", form, body(ann+cents+bob+"a[x]=1&a[y]=2"))
	r.Want("200 replayed", form, body("a[y]=2&a[x]=1&"+ann+cents+bob))
	r.Want(reuse, form, body(ann+bob+cents+"a[x]=1&a[y]=2"))
	r.Want(reuse, form, body(ann+"p[][fee]=900&"+bob+"a[x]=1&a[y]=2"))
	r.Want("200", key("query"), target("/", ann+cents+bob))
	r.Want(reuse, key("query"), target("/", ann+bob+cents))
	r.Want("200", key("parts"), upload("p[][to] f ann", "p[][cents] f 900", "p[][to] f bob"))
	r.Want(reuse, key("parts"), upload("p[][to] f ann", "p[][to] f bob", "p[][cents] f 900"))
}

func TestMultipartOfAnyShapeIsADuplicateOfItself(t *testing.T) {
	t.Parallel()
	const batch = "--@\r\nContent-Type: multipart/mixed; boundary=in-@\r\n\r\n" +
		"--in-@\r\n\r\ncents=1\r\n--in-@--\r\n--@--\r\n"
	spelled := func(form, boundary string) edit {
		return func(r *http.Request) {
			r.Header.Set("Content-Type", "multipart/form-data; boundary="+boundary)
			body(strings.ReplaceAll(form, "@", boundary))(r)
		}
	}
	for _, form := range []string{"--@--\r\n", "--@--", "\r\n--@--\r\n", "--@\r\n\r\n--@--\r\n", batch} {
		r := newRig(t, memory.New())
		r.Connect(r.Once(say(200, "")))
		r.Want("200", spelled(form, "one"))
		r.Want("200 replayed", spelled(form, "two"))
		r.Want(reuse, spelled(strings.Replace(batch, "cents=1", "cents=2", 1), "one"))
	}
}
