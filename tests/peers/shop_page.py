"""Places an order on the page of `ordo demo shipping` in a real Chromium, as an admin whose browser is reloaded in the
middle: URL.

Speaks WebDriver to chromedriver. Ends with an error where the page does not show what it has to.
"""

import os
import re
import shutil
import subprocess
import sys
import tempfile
import time

import requests

URL = sys.argv[1]
PATIENCE = 120
STATES = ["open", "placed", "packed", "scheduled", "shipped", "told"]
FLAGS = [
    "--headless=new",
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
]
http = requests.Session()
http.trust_env = False  # a proxy is of no use on loopback


class Page:
    def __init__(self, driver, profile):
        sandbox = ["--no-sandbox"] if os.geteuid() == 0 else []
        options = {"binary": shutil.which("chromium"), "args": [*FLAGS, *sandbox, f"--user-data-dir={profile}"]}
        wanted = {"alwaysMatch": {"goog:chromeOptions": options}}
        self.session = f"{driver}/session"
        self.session += "/" + self.call("POST", "", {"capabilities": wanted})["sessionId"]

    def call(self, method, path, body=None):
        answer = http.request(method, self.session + path, json=body, timeout=PATIENCE).json()["value"]
        if isinstance(answer, dict) and "error" in answer:
            raise RuntimeError(answer["message"])
        return answer

    def on(self, selector, action, body):
        found = self.call("POST", "/element", {"using": "css selector", "value": selector})
        self.call("POST", f"/element/{next(iter(found.values()))}/{action}", body)

    def type(self, selector, text):
        self.on(selector, "value", {"text": text})

    def click(self, selector):
        self.on(selector, "click", {})

    def ask(self, script):
        return self.call("POST", "/execute/sync", {"script": f"return {script}", "args": []})

    def wait(self, script):
        deadline = time.monotonic() + PATIENCE
        while not (value := self.ask(script)):
            if time.monotonic() > deadline:
                raise TimeoutError(f"{script}; the page says: {self.ask('document.body.innerText')}")
            time.sleep(0.05)
        return value


def place_an_order(page):
    page.call("POST", "/url", {"url": URL})
    page.type("#name", "Grace Hopper")
    page.type("#email", "grace@example.com")
    page.click("#begin")
    page.wait("!document.querySelector('#item').hidden")
    page.type("#article", "l")  # chooses what begins so; a pause between two letters would begin another word
    page.click("#add")
    page.wait("document.querySelector('#items').innerText === '1 \N{MULTIPLICATION SIGN} lamp'")
    order = page.ask("location.hash.slice(1)")

    page.call("POST", "/refresh", {})
    page.wait("document.querySelector('#items').innerText === '1 \N{MULTIPLICATION SIGN} lamp'")
    assert page.ask("document.querySelector('#name').value") == "Grace Hopper"
    page.type("#article", "t")
    page.click("#add")
    page.wait("document.querySelectorAll('#items li').length === 2")
    page.click("#place")
    page.wait("document.querySelector('#status').innerText.includes('is placed')")
    return order


def follow(page, order):
    state = f"document.getElementById('order-{order}')?.dataset.state"
    seen = [page.wait(state)]
    while seen[-1] != "told":
        seen.append(page.wait(f"{state} !== '{seen[-1]}' && {state}"))
    assert seen == sorted(seen, key=STATES.index), seen
    page.call("POST", "/refresh", {})
    assert page.wait(state) == "told"
    print("seen:", *seen)


with (
    tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile,
    subprocess.Popen(["chromedriver", "--port=0"], stdout=subprocess.PIPE, text=True) as driver,
):
    try:
        port = next(found[1] for line in driver.stdout if (found := re.search(r"on port (\d+)\.", line)))
        page = Page(f"http://127.0.0.1:{port}", profile)
        try:
            follow(page, place_an_order(page))
        finally:
            page.call("DELETE", "")
    finally:
        driver.terminate()
