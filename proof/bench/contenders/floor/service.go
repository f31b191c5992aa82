package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"hash"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/proof/bench/task"
)

// A service makes signed HTTP/1.1 calls on the caller's goroutine. The signature follows
// https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html
type service struct {
	host, target, scope string
	key                 []byte
	idle                chan *connection
}

type connection struct {
	net.Conn

	in            *bufio.Reader
	mac           hash.Hash
	body, scratch []byte
}

func newService(t task.Task, name, target string) caller {
	s := &service{
		host: strings.TrimPrefix(t.Endpoint, "http://"), target: target, key: []byte("AWS4test"),
		scope: time.Now().UTC().Format("20060102") + "/" + t.AWS().Region + "/" + name + "/aws4_request",
		idle:  make(chan *connection, t.Workers+1),
	}
	for part := range strings.SplitSeq(s.scope, "/") {
		mac := hmac.New(sha256.New, s.key)
		mac.Write([]byte(part))
		s.key = mac.Sum(nil)
	}
	return s
}

func (s *service) callf(ctx context.Context, operation string, out any, format string, args ...any) error {
	var c *connection
	select {
	case c = <-s.idle:
	default:
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", s.host)
		if err != nil {
			return err
		}
		c = &connection{Conn: conn, in: bufio.NewReader(conn), mac: hmac.New(sha256.New, s.key)}
	}
	keep := context.AfterFunc(ctx, func() { _ = c.Close() })
	c.body = fmt.Appendf(c.body[:0], format, args...)
	err := s.write(c, operation)
	if err == nil {
		err = c.read(out)
	}
	if keep() && err == nil {
		select {
		case s.idle <- c:
			return nil
		default:
		}
	}
	return errors.Join(err, c.Close())
}

func (s *service) write(c *connection, operation string) error {
	const signed = "host;x-amz-date;x-amz-target"
	now, sum := time.Now().UTC().Format("20060102T150405Z"), sha256.Sum256(c.body)
	b := fmt.Appendf(c.scratch[:0], "POST\n/\n\nhost:%s\nx-amz-date:%s\nx-amz-target:%s.%s\n\n"+signed+"\n%x",
		s.host, now, s.target, operation, sum[:])
	sum = sha256.Sum256(b)
	c.mac.Reset()
	c.mac.Write(fmt.Appendf(b[:0], "AWS4-HMAC-SHA256\n%s\n%s\n%x", now, s.scope, sum[:]))
	c.scratch = fmt.Appendf(b[:0], "POST / HTTP/1.1\r\nHost: %s\r\nX-Amz-Date: %s\r\nX-Amz-Target: %s.%s\r\n"+
		"Authorization: AWS4-HMAC-SHA256 Credential=test/%s, SignedHeaders="+signed+", Signature=%x\r\n"+
		"Content-Type: application/x-amz-json-1.0\r\nContent-Length: %d\r\n\r\n%s",
		s.host, now, s.target, operation, s.scope, c.mac.Sum(sum[:0]), len(c.body), c.body)
	_, err := c.Write(c.scratch)
	return err
}

func (c *connection) read(out any) error {
	line, err := c.in.ReadSlice('\n')
	ok, size := bytes.HasPrefix(line, []byte("HTTP/1.1 200")), 0
	for ; err == nil && len(line) > 2; line, err = c.in.ReadSlice('\n') {
		if digits, found := bytes.CutPrefix(line, []byte("Content-Length:")); found {
			size, _ = strconv.Atoi(string(bytes.TrimSpace(digits)))
		}
	}
	c.body = slices.Grow(c.body[:0], size)[:size]
	if err == nil {
		_, err = io.ReadFull(c.in, c.body)
	}
	switch {
	case err != nil:
		return err
	case !ok || size == 0:
		return fmt.Errorf("the call failed: %s", c.body)
	case out == nil:
		return nil
	}
	return json.Unmarshal(c.body, out)
}
