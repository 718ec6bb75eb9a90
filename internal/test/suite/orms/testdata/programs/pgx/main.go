// This program runs the pgx snippet.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/sqlfence"
)

func pay(ctx context.Context, pool *pgxpool.Pool, lock *client.Lock) error {
	// SNIPPET pgx
}

func main() {
	ctx := context.Background()
	db, err := pgxpool.New(ctx, os.Getenv("PGX_URL"))
	check(err)
	locks, err := client.New([]string{os.Getenv("DISTLOCK_ENDPOINTS")})
	check(err)
	lock, err := locks.Acquire(ctx, "billing", client.Shared(), client.TTL(time.Hour))
	check(err)
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		switch err := pay(ctx, db, lock); {
		case errors.As(err, new(*fence.StaleError)):
			fmt.Println("DL001")
		case errors.Is(err, sqlfence.ErrNoPass):
			fmt.Println("DL003")
		default:
			check(err)
			fmt.Println("ok")
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
