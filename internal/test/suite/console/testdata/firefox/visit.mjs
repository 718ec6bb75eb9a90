// Visits the console of an empty server in Firefox: the main pages, a live update and a recall.
// It fails on an uncaught error.
//
//   node visit.mjs FIREFOX PROFILE URL PRINCIPAL

import assert from 'node:assert/strict';
import puppeteer from 'puppeteer-core';

const [executablePath, userDataDir, url, principal] = process.argv.slice(2);
const timeout = 120_000;
const browser = await puppeteer.launch({
  browser: 'firefox', executablePath, userDataDir, timeout,
  defaultViewport: { width: 1280, height: 900 },
  extraPrefsFirefox: {
    'network.dns.disabled': true, // keeps Firefox from calling its own services
    'network.dns.localDomains': 'ops.example',
    'security.default_personal_cert': 'Select Automatically',
  },
});
const page = await browser.newPage();
page.setDefaultTimeout(timeout);
const uncaught = [];
page.on('pageerror', error => uncaught.push(error.message));

async function waitForText(selector, text) {
  const contains = (selector, text) => document.querySelector(selector)?.textContent.includes(text);
  await page.waitForFunction(contains, { polling: 50 }, selector, text).catch(async cause => {
    throw new Error(`${selector} lacks "${text}"; the page shows: ${await page.evaluate(() => document.body.innerText)}`, { cause });
  });
}

/** Acquires a lock from the page, and so with its certificate and through its proxy. */
async function acquire(name, owner, metadata) {
  const post = async body => (await fetch('v1/locks/acquire', { method: 'POST', headers: { 'Content-Type': 'application/json' }, body })).status;
  assert.equal(await page.evaluate(post, JSON.stringify({ names: [name], ttl: '30m', owner, metadata })), 200);
}

async function openFromMenu(title, text) {
  await page.locator(`.menu ::-p-text(${title})`).click();
  await waitForText('h1', title);
  await waitForText('main', text);
}

try {
  await page.goto(url);
  await waitForText('#state', principal);
  await acquire('leader/web', 'web-1:80', { value: '10.0.0.7:80' });
  await openFromMenu('Elections', '10.0.0.7:80');
  await openFromMenu('Leases', 'web-1:80');
  await openFromMenu('Workers', 'No ');
  await openFromMenu('Cluster', '1 member');
  await openFromMenu('Overview', 'waiting time');
  await openFromMenu('Locks', 'web-1:80');

  await acquire('orders', 'billing-1:4711');
  await waitForText('main', 'billing-1:4711');

  await page.locator('main a[href="#/lock/orders"]').click();
  await page.locator('.actions ::-p-text(Recall)').click();
  await page.locator('dialog [name=reason]').fill('new disks');
  await page.keyboard.press('Enter');
  await waitForText('main', `${principal} has recalled this lock: new disks`);
} finally {
  await browser.close();
  for (const message of uncaught) console.error(`uncaught error: ${message}`);
}
process.exitCode = uncaught.length > 0 ? 1 : 0;
