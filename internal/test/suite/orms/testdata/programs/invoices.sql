INSERT INTO payments (amount) VALUES (50);
