// This program runs the GORM snippet.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/distlock/distlock/client"
	"github.com/distlock/distlock/fence"
	"github.com/distlock/distlock/fence/sqlfence"
)

type Payment struct{ ID, Amount int }

func pay(ctx context.Context, db *gorm.DB, lock *client.Lock) error {
	// SNIPPET gorm
}

func main() {
	ctx := context.Background()
	db, err := gorm.Open(postgres.Open(os.Getenv("PGX_URL")), &gorm.Config{Logger: logger.Discard})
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
