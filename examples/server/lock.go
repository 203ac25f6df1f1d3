// Holds a lock of `cerrojo serve` while it works. Needs Go 1.19. See docs/server/examples.md.
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

const callLimit = 5 * time.Second

var (
	server = strings.TrimRight(env("CERROJO_URL", "http://127.0.0.1:7420"), "/")
	bearer = env("CERROJO_BEARER", "")
	// 502 comes from a load balancer whose server gave no answer.
	retry = map[int]bool{429: true, 502: true, 503: true, 504: true}
)

type request struct {
	Name  string `json:"name"`
	Owner string `json:"owner"`
	TTL   string `json:"ttl,omitempty"`
	Wait  string `json:"wait,omitempty"`
}

type grant struct {
	Owner      string `json:"owner"`
	Token      uint64 `json:"token,string"`
	ValidForMs int64  `json:"valid_for_ms"`
	WaitedMs   int64  `json:"waited_ms"`
	sent       time.Time
}

func (g grant) after(ms int64) time.Time {
	return g.sent.Add(time.Duration(g.WaitedMs+ms) * time.Millisecond)
}
func (g grant) renewAt() time.Time    { return g.after(g.ValidForMs / 3) }
func (g grant) validUntil() time.Time { return g.after(g.ValidForMs) }

func post(ctx context.Context, path string, body request, limit time.Duration) (*http.Response, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	text, _ := json.Marshal(body) // Strings cannot fail.
	req, err := http.NewRequestWithContext(ctx, "POST", server+"/v1/"+path, bytes.NewReader(text))
	if err != nil {
		return nil, nil, err
	}
	req.Header.Set("Content-Type", "application/json")
	if bearer != "" {
		req.Header.Set("Authorization", "Bearer "+bearer)
	}
	answer, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, nil, err
	}
	defer answer.Body.Close()
	text, err = io.ReadAll(answer.Body)
	return answer, text, err
}

// call repeats a request until the deadline.
func call(ctx context.Context, path string, body request, deadline time.Time, limit time.Duration) (grant, error) {
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	for ctx.Err() == nil {
		pause := time.Duration(100+mathrand.Intn(400)) * time.Millisecond
		g := grant{sent: time.Now()}
		switch answer, text, err := post(ctx, path, body, limit); {
		case err != nil:
			fmt.Fprintf(os.Stderr, "retrying %s: %v\n", path, err)
		case answer.StatusCode == 200:
			err = json.Unmarshal(text, &g)
			return g, err
		case !retry[answer.StatusCode]:
			return g, fmt.Errorf("%s: %d %s", path, answer.StatusCode, text)
		default:
			seconds, _ := strconv.Atoi(answer.Header.Get("Retry-After"))
			pause += time.Duration(seconds) * time.Second
			fmt.Fprintf(os.Stderr, "retrying %s: %d\n", path, answer.StatusCode)
		}
		sleep(ctx, pause)
	}
	return grant{}, fmt.Errorf("%s: no answer in time: %w", path, ctx.Err())
}

func sleep(ctx context.Context, pause time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, pause)
	defer cancel()
	<-ctx.Done()
}

// Lease is a held lock. Pass Token to the resource, and call Check before each step.
type Lease struct {
	Token      uint64 // 0 on an approximate store
	ttl        time.Duration
	renewal    request
	cancelWork context.CancelFunc
	mutex      sync.Mutex
	grant      grant
	loss       error
}

// Check returns an error if the lock is lost.
func (l *Lease) Check() error {
	l.mutex.Lock()
	defer l.mutex.Unlock()
	// It reads the clock itself: after a pause of the process, it may run before the keeper.
	if !time.Now().Before(l.grant.validUntil()) {
		l.lose(errors.New("its validity ended"))
	}
	return l.loss
}

// lose needs the mutex.
func (l *Lease) lose(reason error) {
	if l.loss == nil {
		l.loss = fmt.Errorf("lost the lock: %w", reason)
		l.cancelWork()
		fmt.Fprintln(os.Stderr, l.loss)
	}
}

func (l *Lease) renew(ctx context.Context, deadline time.Time) error {
	renewed, err := call(ctx, "renew", l.renewal, deadline, l.ttl/6)
	if err != nil {
		return err
	}
	if renewed.Token != l.Token {
		return errors.New("its token changed")
	}
	l.mutex.Lock()
	defer l.mutex.Unlock()
	l.grant = renewed
	return nil
}

func (l *Lease) keep(ctx context.Context) {
	for ctx.Err() == nil && l.Check() == nil {
		sleep(ctx, time.Until(l.grant.renewAt()))
		if err := l.renew(ctx, l.grant.validUntil()); err != nil && ctx.Err() == nil {
			l.mutex.Lock()
			l.lose(err)
			l.mutex.Unlock()
		}
	}
}

// Work runs under a lock. A loss cancels its context.
type Work func(context.Context, *Lease) error

// WithLock holds the lock while work runs. It returns an error unless the lock was held throughout.
func WithLock(ctx context.Context, name string, ttl, wait time.Duration, work Work) error {
	var id [16]byte
	if _, err := rand.Read(id[:]); err != nil {
		return err
	}
	owner, ttlText := hex.EncodeToString(id[:]), fmt.Sprintf("%dms", ttl.Milliseconds())
	// Also after a failed acquire: a request without an answer may have been granted.
	// If this fails, the lock was not ours, or the TTL frees it.
	defer func() {
		_, _ = call(context.Background(), "release", request{name, owner, "", ""}, time.Now().Add(callLimit), callLimit)
	}()
	body := request{name, owner, ttlText, fmt.Sprintf("%dms", wait.Milliseconds())}
	first, err := call(ctx, "acquire", body, time.Now().Add(wait+callLimit), wait+callLimit)
	if err != nil {
		return err
	}
	owner = first.Owner
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	l := &Lease{Token: first.Token, ttl: ttl, renewal: request{name, owner, ttlText, ""}, cancelWork: cancel, grant: first}
	// After a long wait or a late answer, little of the validity is left.
	if !time.Now().Before(first.renewAt()) {
		if err := l.renew(ctx, time.Now().Add(ttl)); err != nil {
			return err
		}
	}
	// The keeper has its own context: cancelled work needs the lock until it has returned.
	keeping, stop := context.WithCancel(context.Background())
	stopped := make(chan struct{})
	go func() { defer close(stopped); l.keep(keeping) }()
	defer func() { stop(); <-stopped }()
	if err = l.Check(); err == nil {
		err = work(ctx, l)
	}
	if loss := l.Check(); loss != nil {
		return loss
	}
	return err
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
		err = WithLock(context.Background(), name, ttl, time.Minute, work)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "failed:", err)
		os.Exit(1)
	}
}
