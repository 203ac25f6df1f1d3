// Imports the example, and works as scene.rs describes.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"example/lock"
)

func say(event string) { fmt.Println(os.Args[2], event) }

func span(text string) time.Duration {
	parsed, _ := time.ParseDuration(text)
	return parsed
}

func stop(ctx context.Context, lease *lock.Lease) {
	<-ctx.Done()
	if errors.Is(lease.Check(), lock.ErrLost) {
		say("stopping")
	}
	time.Sleep(span(os.Args[5] + "ms"))
	say("stopped")
}

func work(ctx context.Context, lease *lock.Lease) error {
	say(fmt.Sprint("holding ", lease.Token))
	go stop(ctx, lease)
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		if lines.Text() == "await" {
			<-ctx.Done()
			return ctx.Err()
		}
		if err := lease.Check(); err != nil {
			return err
		}
		say("wrote")
	}
	say("ended")
	return nil
}

func main() {
	say("started")
	ttl, wait := span(os.Args[3]+"s"), span(os.Args[4]+"s")
	err := lock.WithLabeledLock(context.Background(), os.Args[1], os.Args[2], ttl, wait, work)
	if err == nil {
		return
	}
	fmt.Fprintln(os.Stderr, err)
	switch {
	case errors.Is(err, lock.ErrLost):
		os.Exit(1)
	case errors.Is(err, lock.ErrTaken):
		os.Exit(75)
	}
	os.Exit(2)
}
