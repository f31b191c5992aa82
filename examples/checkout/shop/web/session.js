// Replace this with the ID of the logged-in account.
export const customer = document.cookie.match(/checkout_customer=(\w+)/)[1];
