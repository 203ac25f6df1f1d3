// Holds a lock of `cerrojo serve` while it works. Needs Go 1.19. See docs/server.md.
//
// Run the demo with `go run lock.go report`. To import this file, give its package another name than main.
// Call WithLock or WithLabeledLock, and check their error for ErrTaken and ErrLost.
// For a private certificate authority on Linux, name its PEM file in SSL_CERT_FILE.
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"time"
)

const (
	callLimit = 5 * time.Second
	copyLimit = 10 * time.Second
	// The work gets a quarter of the TTL to stop, and at most this.
	graceMax = 5 * time.Second
)

var (
	// ErrTaken says that someone else had the lock until the wait ended.
	ErrTaken = errors.New("the lock is taken")
	// ErrLost says that the lock is no longer held.
	ErrLost = errors.New("the lock is lost")

	serverList = env("CERROJO_URL", "http://127.0.0.1:7420")
	// A token from a file may have a line end or a byte order mark.
	bearer = strings.TrimSpace(regexp.MustCompile(`[^ -~]`).ReplaceAllString(env("CERROJO_BEARER", ""), ""))
	// A TLS configuration turns HTTP/2 off, so each copy of a request has a connection of its own.
	client = http.Client{Transport: &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: &tls.Config{}}}
)

type fields map[string]any

type answer struct {
	server int
	sent   time.Time
	status int
	text   []byte
}

type grant struct {
	Owner           string `json:"owner"`
	Token           uint64 `json:"token,string"`
	ValidForMs      int64  `json:"valid_for_ms"`
	WaitedMs        int64  `json:"waited_ms"`
	renewAt, stopAt time.Time
}

// 0 is no answer. A proxy can send any error, so only the server's 410 refuses a renewal.
func (a answer) isFinal(path string) bool {
	if path == "renew" {
		return a.status == 200 || a.status == 410
	}
	return a.status != 0 && a.status != 408 && a.status != 429 && a.status < 500
}

func (a answer) grant(ttl time.Duration) (g grant, err error) {
	switch a.status {
	case 200:
		err = json.Unmarshal(a.text, &g)
	case 409:
		err = fmt.Errorf("%w: %s", ErrTaken, a.text)
	case 410:
		err = fmt.Errorf("%w: %s", ErrLost, a.text)
	default:
		err = fmt.Errorf("%d %s", a.status, a.text)
	}
	start := a.sent.Add(time.Duration(g.WaitedMs) * time.Millisecond)
	usable := time.Duration(g.ValidForMs)*time.Millisecond - shorter(ttl/4, graceMax)
	g.renewAt, g.stopAt = start.Add(usable/3), start.Add(usable)
	return g, err
}

// servers reads both http://A,B and http://A,http://B.
func servers(list string) (urls []string, err error) {
	scheme, hosts, path := "", list, ""
	parts := regexp.MustCompile(`^([^/]*//)([^/]*)(.*)$`).FindStringSubmatch(list)
	if parts != nil && strings.Count(list, "://") == 1 {
		scheme, hosts, path = parts[1], parts[2], parts[3]
	}
	form := regexp.MustCompile(`^https?://([\w.-]+|\[[\w:.]+\])(:\d+)?(/[\w.~%/-]*)?$`)
	for _, host := range strings.Split(hosts, ",") {
		url := strings.TrimSpace(scheme + strings.TrimSpace(host) + path)
		if !form.MatchString(url) {
			// It leaves out the value, which may have a secret.
			return nil, errors.New("CERROJO_URL must look like http://A:7420,B:7420 or http://A:7420,http://B:7420")
		}
		urls = append(urls, strings.TrimRight(url, "/"))
	}
	return urls, nil
}

func post(ctx context.Context, url string, body []byte, limit time.Duration) (int, []byte) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, "POST", url, bytes.NewReader(body))
	if err != nil {
		return 0, []byte(err.Error())
	}
	request.Header.Set("Content-Type", "application/json")
	if bearer != "" {
		request.Header.Set("Authorization", "Bearer "+bearer)
	}
	response, err := client.Do(request)
	if err != nil {
		return 0, []byte(err.Error())
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		return 0, []byte(err.Error())
	}
	return response.StatusCode, text
}

// Lease is a held lock. Pass Token to the resource, and call Check before each step.
type Lease struct {
	Token      uint64 // 0 on an approximate store
	name       string
	ttl        time.Duration
	urls       []string
	server     int
	cancelWork context.CancelFunc
	mutex      sync.Mutex
	grant      grant
	loss       error
}

// Check returns ErrLost if the lock is lost or released.
func (l *Lease) Check() error {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	// The check reads the clock itself: after a pause of the process, it may run before the renewer.
	if !time.Now().Before(l.grant.stopAt) {
		l.lose("no renewal in time")
	}
	return l.loss
}

// lose needs the mutex.
func (l *Lease) lose(reason string) {
	if l.loss == nil {
		l.loss = fmt.Errorf("%w: %s", ErrLost, reason)
		l.cancelWork()
		fmt.Fprintln(os.Stderr, "lost the lock:", reason)
	}
}

// call sends copies to the next servers, from 1 s after the answer is due. The first answer counts.
func (l *Lease) call(ctx context.Context, path string, more fields, deadline, due time.Time) (answer, error) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	more["name"], more["owner"] = l.name, l.grant.Owner
	body, _ := json.Marshal(more) // Strings and numbers cannot fail.
	answers := make(chan answer)
	for server, sendAt := l.server, time.Now(); ctx.Err() == nil; {
		if until(sendAt) == 0 {
			go func(a answer) {
				a.status, a.text = post(ctx, l.urls[a.server%len(l.urls)]+"/v1/"+path, body, until(due)+copyLimit)
				select {
				case answers <- a:
				case <-ctx.Done():
				}
			}(answer{server: server, sent: time.Now()})
			// At a fixed rate, a round-robin balancer could send every copy to the same server.
			server, sendAt = server+1, time.Now().Add(randomMs(500, 1000))
			if first := due.Add(time.Second); first.After(sendAt) {
				sendAt = first
			}
		}
		select {
		case <-ctx.Done():
		case <-time.After(until(sendAt)):
		case a := <-answers:
			if a.isFinal(path) {
				l.server = a.server
				return a, nil
			}
			fmt.Fprintf(os.Stderr, "retrying %s: %d %q\n", path, a.status, a.text)
			pause := randomMs(100, 500)
			if a.status == 429 {
				pause = time.Second
			}
			sendAt = time.Now().Add(shorter(until(sendAt), pause))
		}
	}
	return answer{}, fmt.Errorf("%s: no answer in time: %w", path, ctx.Err())
}

func (l *Lease) acquire(ctx context.Context, wait time.Duration, label string) error {
	more := fields{"ttl": ms(l.ttl), "pid": os.Getpid(), "answer_within": "1s"}
	if host, err := os.Hostname(); err == nil {
		more["host"] = host
	}
	if label != "" {
		more["label"] = label
	}
	for end := time.Now().Add(wait); ; {
		more["wait"] = ms(until(end))
		due, isShort := end, more["answer_within"] != nil
		if isShort {
			due = time.Now().Add(time.Second)
		}
		switch a, err := l.call(ctx, "acquire", more, end.Add(callLimit), due); {
		case err != nil:
			return err
		case isShort && a.status == 400 && bytes.Contains(a.text, []byte("answer_within")):
			delete(more, "answer_within") // A server of 0.1.0 waits in one request.
		case a.status != 202:
			first, err := a.grant(l.ttl)
			if err == nil {
				l.grant, l.Token = first, first.Token
			}
			// After a late answer, little of the validity is left.
			if err == nil && until(first.renewAt) == 0 {
				err = l.renew(ctx, time.Now().Add(l.ttl))
			}
			return err
		case bytes.Contains(a.text, []byte(`"queued":false`)):
			l.server++ // Its store does not answer.
		}
	}
}

func (l *Lease) renew(ctx context.Context, deadline time.Time) error {
	a, err := l.call(ctx, "renew", fields{"ttl": ms(l.ttl)}, deadline, time.Now())
	if err != nil {
		return err
	}
	renewed, err := a.grant(l.ttl)
	if err != nil {
		return err
	}
	if renewed.Token != l.Token {
		return fmt.Errorf("%w: its token changed", ErrLost)
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.grant = renewed
	return nil
}

func (l *Lease) keep(ctx context.Context) {
	for l.Check() == nil {
		select {
		case <-ctx.Done():
			return
		case <-time.After(until(l.grant.renewAt)):
		}
		if err := l.renew(ctx, l.grant.stopAt); err != nil {
			l.mutex.Lock()
			l.lose(strings.TrimPrefix(err.Error(), ErrLost.Error()+": "))
			l.mutex.Unlock()
		}
	}
}

// Work runs under a lock. A loss cancels its context, and so does its return.
type Work func(context.Context, *Lease) error

// WithLock holds the lock while work runs. It returns an error unless the lock was held throughout.
func WithLock(ctx context.Context, name string, ttl, wait time.Duration, work Work) error {
	return WithLabeledLock(ctx, name, "", ttl, wait, work)
}

// WithLabeledLock is WithLock with a label that others see beside the host and the process id.
func WithLabeledLock(ctx context.Context, name, label string, ttl, wait time.Duration, work Work) error {
	urls, err := servers(serverList)
	if err != nil {
		return err
	}
	var id [16]byte
	if _, err := rand.Read(id[:]); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	l := &Lease{name: name, ttl: ttl, urls: urls, cancelWork: cancel, grant: grant{Owner: hex.EncodeToString(id[:])}}
	// The renewer has its own context: cancelled work needs the lock until it has returned.
	keeping, stop := context.WithCancel(context.Background())
	var renewer sync.WaitGroup
	defer func() {
		// This stops the renewer, and work that has outlived its function.
		l.mutex.Lock()
		l.loss = ErrLost
		l.mutex.Unlock()
		cancel()
		stop()
		renewer.Wait()
		// Also after a failed acquire: a request without an answer may have been granted.
		// If this fails, the TTL frees the lock.
		_, _ = l.call(context.Background(), "release", fields{}, time.Now().Add(callLimit), time.Now())
	}()
	if err := l.acquire(ctx, wait, label); err != nil {
		return err
	}
	renewer.Add(1)
	go func() { defer renewer.Done(); l.keep(keeping) }()
	if err = l.Check(); err == nil {
		err = work(ctx, l)
	}
	if loss := l.Check(); loss != nil {
		return loss
	}
	return err
}

func ms(span time.Duration) string { return fmt.Sprintf("%dms", span.Milliseconds()) }

func randomMs(from, to int) time.Duration {
	return time.Duration(from+mathrand.Intn(to-from)) * time.Millisecond
}

func shorter(a, b time.Duration) time.Duration {
	if a < b {
		return a
	}
	return b
}

// until is 0 for a time that has come.
func until(t time.Time) time.Duration {
	if left := time.Until(t); left > 0 {
		return left
	}
	return 0
}

func env(name, fallback string) string {
	if value := os.Getenv(name); value != "" {
		return value
	}
	return fallback
}

// Your work goes here.
func work(_ context.Context, lease *Lease) error {
	fmt.Println("holding with token", lease.Token)
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		if err := lease.Check(); err != nil {
			return err
		}
		fmt.Println("wrote", lines.Text(), "with token", lease.Token)
	}
	return lines.Err()
}

func main() {
	name := append(os.Args, "report")[1]
	ttl, err := time.ParseDuration(env("CERROJO_TTL_SECONDS", "30") + "s")
	if err == nil {
		err = WithLabeledLock(context.Background(), name, env("CERROJO_LABEL", ""), ttl, time.Minute, work)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "failed:", err)
		os.Exit(1)
	}
}
